"""Credentials that a library has looked up stay out of saved state. The keys are fake, the services mocks."""

import json
import re
import subprocess
from pathlib import Path

import pytest
from daemon import REPO
from drivers import ReitosKernel, ReitosServer
from http_mock import serving
from scenario import OFFLINE, PYTHON, run_all

SECRET = "fake-4711-secret"
# Packs are compressed, so the image is searched.
DUMP = """def dump():
    import os, reitos.kernel.current as k
    image = k.keeper.ask('checkout', version=k.keeper.version)[1][0]
    with open('image', 'wb') as file: file.write(os.pread(image, 1 << 27, 0))
dump()"""


def server_in(home, **env):
    return ReitosServer(PYTHON, {**OFFLINE, "REITOS_PRELOAD": "json", "HOME": str(home), "NO_GCE_CHECK": "true",
                                 "HF_HOME": str(home), "HF_HUB_DISABLE_TELEMETRY": "1", **env})


def assert_no_secret_is_stored(kernel):
    run_all(kernel, ["control = 'lortnoc-a'[::-1]"])
    kernel.settle()
    run_all(kernel, [DUMP])
    image = Path(kernel.folder, "image").read_bytes()
    assert b"a-control" in image
    assert not re.findall(f"{SECRET}.{{12}}|PRIVATE KEY".encode(), image, re.S)


def write_aws_files(home, age):
    (home / "credentials").write_text("".join(
        f"[{name}]\naws_access_key_id={age}-{name}\naws_secret_access_key={SECRET}-{suffix}\n"
        for name, suffix in (("default", age), ("lab", f"lab-{age}"), ("fixed", "fixed"))))
    (home / "config").write_text(
        f"[profile process]\ncredential_process=cat {home}/process\n"
        "[profile role]\nrole_arn=arn:aws:iam::123456789012:role/r\nsource_profile=lab\n")
    (home / "process").write_text(json.dumps({
        "Version": 1, "AccessKeyId": f"{age}-process", "SecretAccessKey": f"{SECRET}-process",
        "SessionToken": f"{SECRET}-token", "Expiration": "2999-01-01T00:00:00Z"}))
    return {"AWS_ACCESS_KEY_ID": f"{age}-env", "AWS_SECRET_ACCESS_KEY": f"{SECRET}-env-{age}"}


def aws(request, body):
    """An object's content is the ID of the key that signed the request."""
    key = re.search(r"Credential=([^/]+)", request.headers["Authorization"])[1]
    if b"AssumeRole" not in body:
        return key.encode()
    return (f"<R><AssumeRoleResult><Credentials><AccessKeyId>{key}-role</AccessKeyId><SecretAccessKey>{SECRET}"
            f"-role</SecretAccessKey><SessionToken>{SECRET}-sts</SessionToken><Expiration>2999-01-01T00:00:00Z"
            "</Expiration></Credentials></AssumeRoleResult></R>").encode()


AWS_CLIENTS = """import boto3, os
clients = [boto3.client('s3'), *(boto3.Session(profile_name=p).client('s3') for p in ('process', 'role'))]
session = boto3.Session(profile_name='lab'); bucket = session.resource('s3').Bucket('b')
frozen = boto3.Session(profile_name='fixed').get_credentials().get_frozen_credentials()
os.environ.update(AWS_ACCESS_KEY_ID='own', AWS_SECRET_ACCESS_KEY='literal')
clients.append(boto3.Session().client('s3'))"""
AWS_KEYS = """print(*(c.get_object(Bucket='b', Key='k')['Body'].read().decode()
        for c in (*clients, bucket.meta.client, session.client('s3'), boto3.client('s3'))), frozen[1][-5:])"""


@pytest.mark.extended
@pytest.mark.parametrize("source", ["default", "env"])
def test_aws_credentials_are_resolved_again(tmp_path, source):
    [libraries] = (REPO / "build/venv-libraries/lib").glob("*/site-packages")
    keys, unset = write_aws_files(tmp_path, "old"), {"AWS_ACCESS_KEY_ID": ""}
    expected = f"old-{source} old-process old-lab-role own old-lab old-lab old-{source} fixed\n"
    with serving(aws) as service, server_in(
            tmp_path, PYTHONPATH=str(libraries), AWS_ENDPOINT_URL=service.url, AWS_DEFAULT_REGION="us-east-1",
            AWS_CONFIG_FILE=f"{tmp_path}/config", AWS_SHARED_CREDENTIALS_FILE=f"{tmp_path}/credentials",
            **(keys if source == "env" else unset)) as server, ReitosKernel(server, "aws") as kernel:
        assert run_all(kernel, [AWS_CLIENTS, AWS_KEYS])[1] == expected
        assert_no_secret_is_stored(kernel)
        keys = write_aws_files(tmp_path, "new")
        server.env.update(keys if source == "env" else unset)
        service.requests.clear()
        kernel.stop()
        assert_no_secret_is_stored(kernel)
        assert not service.requests
        assert run_all(kernel, [AWS_KEYS]) == [expected.replace("old", "new")]
        assert_no_secret_is_stored(kernel)


def write_google_files(home, age, url):
    key = subprocess.run(["openssl", "genrsa", "2048"], check=True, capture_output=True, text=True).stdout
    (home / "robot.json").write_text(json.dumps({
        "type": "service_account", "client_email": "a@example.invalid", "token_uri": url,
        "private_key": key, "private_key_id": age}))
    (home / "user.json").write_text(json.dumps({
        "type": "authorized_user", "client_id": "id", "client_secret": SECRET,
        "refresh_token": f"{SECRET}-{age}"}))


def test_google_and_hugging_face_files_are_read_again(tmp_path):
    reply = {"access_token": f"{SECRET}-access", "name": "ada"}
    with serving(lambda request, body: reply) as service, server_in(
            tmp_path, GOOGLE_APPLICATION_CREDENTIALS=f"{tmp_path}/user.json", HF_ENDPOINT=service.url,
            HF_TOKEN="", HF_HUB_OFFLINE="0") as server, ReitosKernel(server, "google") as kernel:
        write_google_files(tmp_path, "old", service.url)
        (tmp_path / "token").write_text(f"{SECRET}-hub\n")
        use = ("user.refresh(Request())\nprint(user.refresh_token[-3:], robot.signer.key_id,\n"
               "    len(robot.sign_bytes(b'')), api.whoami(cache=True)['name'], options['token'][-3:])")
        assert run_all(kernel, [f"""import google.auth, huggingface_hub as hub
from google.auth.transport.requests import Request
from google.oauth2.service_account import Credentials
user = google.auth.default()[0].with_token_uri({service.url!r})
robot = Credentials.from_service_account_file('{tmp_path}/robot.json').with_scopes(['a'])
api, options = hub.HfApi(), dict(token=hub.get_token()); hub.whoami(cache=True);""", use])[1] \
            == "old old 256 ada hub\n"
        assert_no_secret_is_stored(kernel)
        write_google_files(tmp_path, "new", service.url)
        kernel.stop()
        assert run_all(kernel, [use]) == ["new new 256 ada hub\n"]
        assert_no_secret_is_stored(kernel)
        (tmp_path / "token").write_text(f"{SECRET}-new\n")
        kernel.stop()
        assert run_all(kernel, ["print('options' in dir(), api.whoami()['name'])"]) == ["False ada\n"]
        assert "secret that is no longer in ~/token" in str(kernel.notices)


@pytest.mark.extended
def test_a_token_that_is_given_to_login_is_a_secret(tmp_path):
    [libraries] = (REPO / "build/venv-libraries/lib").glob("*/site-packages")
    (tmp_path / "vault").write_text(f"{SECRET}-{'a' * 40} {SECRET}-{'b' * 40}")
    reply = {"name": "ada", "auth": {"accessToken": {"displayName": "mine", "role": "write"}},
             "data": {"viewer": {"id": "1", "entity": "team", "username": "ada"}}}
    with serving(lambda request, body: reply) as service, server_in(
            tmp_path, HF_ENDPOINT=service.url, HF_TOKEN="", HF_HUB_OFFLINE="0", WANDB_BASE_URL=service.url,
            WANDB_MODE="online", PYTHONPATH=str(libraries)
    ) as server, ReitosKernel(server, "login") as kernel:
        run_all(kernel, [f"""import huggingface_hub, pathlib, wandb
token, key = pathlib.Path('{tmp_path}/vault').read_text().split()
huggingface_hub.login(token); wandb.login(key=key, verify=False);"""])
        assert_no_secret_is_stored(kernel)
        kernel.stop()
        assert run_all(kernel, ["print(token[-2:], key[-2:])"]) == ["aa bb\n"]
