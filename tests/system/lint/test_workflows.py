"""The files in .github, which only GitHub runs."""

import subprocess
from pathlib import Path

import pytest
import yaml

REPO = Path(__file__).resolve().parents[3]


@pytest.mark.extended  # needs a client of conda-forge
def test_actionlint_accepts_the_workflows(tmp_path):
    install = [REPO / "scripts/conda-env.sh", "actionlint", "actionlint=1.7.12", "shellcheck=0.11.0"]
    tools = Path(subprocess.check_output(install, text=True).strip())

    def lint(*paths):
        return subprocess.run([tools / "bin/actionlint", "-shellcheck", tools / "bin/shellcheck", *paths],
                              capture_output=True, text=True, check=False)

    done = lint(*REPO.glob(".github/workflows/*.yml"))
    assert done.returncode == 0, done.stdout + done.stderr
    planted = tmp_path / "planted.yml"
    planted.write_text((REPO / ".github/workflows/wheels.yml").read_text().replace("needs: build", "needs: x"))
    assert 'needs job "x"' in lint(planted).stdout


def test_each_architecture_is_built_tried_and_released():
    jobs = yaml.safe_load((REPO / ".github/workflows/wheels.yml").read_text())["jobs"]
    builders = [each["runner"] for each in jobs["build"]["strategy"]["matrix"]["include"]]
    assert builders == jobs["install"]["strategy"]["matrix"]["runner"] == ["ubuntu-24.04", "ubuntu-24.04-arm"]
    artifacts = {name: next(step["with"] for step in job["steps"] if "-artifact@" in step.get("uses", ""))
                 for name, job in jobs.items()}
    assert artifacts["build"]["name"] == artifacts["install"]["name"] == "dist-${{ matrix.runner }}"
    assert artifacts["release"] == artifacts["publish"] == {"pattern": "dist-*", "merge-multiple": True,
                                                            "path": "dist"}


@pytest.mark.parametrize("name", ["bug", "feature", "gpu-report"])
def test_issue_form_is_complete(name):
    form = yaml.safe_load((REPO / f".github/ISSUE_TEMPLATE/{name}.yml").read_text())
    fields = [field for field in form["body"] if field["type"] != "markdown"]
    assert form["name"] and form["description"] and all(field["attributes"]["label"] for field in fields)
    assert len({field["id"] for field in fields}) == len(fields) > 0
