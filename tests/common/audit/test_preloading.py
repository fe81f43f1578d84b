"""libreitos-audit.so follows a process into the programs that it can enter, and disturbs no other."""

import os
import shutil
import subprocess
import sys

import pytest
from daemon import BUILD
from waiting import DEADLINE

LIBRARY = str(BUILD / "libreitos-audit.so")
OTHER = "libm.so.6"
PARENT = """import ctypes, os, subprocess, sys
libc, PROBE = ctypes.CDLL(None), sys.argv[1].encode()
argv = (ctypes.c_char_p * 2)(PROBE, None)
"""
PROBE = r"""#include <stdio.h>
#include <string.h>
int main(int argc, char **argv, char **env)
{
    char line[4096];
    FILE *maps = fopen("/proc/self/maps", "r");
    while (fgets(line, sizeof line, maps))
        if (strstr(line, "libreitos-audit"))
            puts("LOADED=yes");
    while (*env)
        puts(*env++);
}
"""
IN_HANDLER = r"""#define _GNU_SOURCE
#include <dlfcn.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
static volatile int is_in_handler;
void *dlsym(void *handle, const char *name)
{
    if (is_in_handler)
        abort();
    void *(*plain)(void *, const char *) = dlvsym(RTLD_NEXT, "dlsym", "GLIBC_2.34");
    return plain(dlopen("libc.so.6", RTLD_LAZY), name);
}
static char **command;
static void handle(int number)
{
    is_in_handler = 1;
    mkdir("made", 0700);
    execv(command[0], command);
}
int main(int argc, char **argv)
{
    command = argv + 1;
    sigaltstack(&(stack_t){.ss_sp = malloc(SIGSTKSZ * 2), .ss_size = SIGSTKSZ * 2}, NULL); /* as faulthandler */
    sigaction(SIGUSR1, &(struct sigaction){.sa_handler = handle, .sa_flags = SA_ONSTACK}, NULL);
    return raise(SIGUSR1) + 1;
}
"""


def compile_c(path, source, *options):
    subprocess.run(["cc", "-x", "c", "-", "-o", path, *options], input=source, text=True, check=True,
                   timeout=DEADLINE)
    return path


@pytest.fixture(scope="module")
def probe(tmp_path_factory):
    return compile_c(tmp_path_factory.mktemp("probe") / "probe", PROBE)


def variables_of(words, folder, **added):
    """Runs a command under the library, and returns the variables that a probe prints."""
    env = {"PATH": f"/absent:/usr/bin:/bin:{os.path.dirname(words[-1])}", "LD_PRELOAD": LIBRARY, "LAST": "1",
           "REITOS_WRITES": str(folder), **added}
    done = subprocess.run(words, env=env, cwd=folder, text=True, capture_output=True, timeout=DEADLINE,
                          check=False)
    assert (done.returncode, done.stderr) == (0, "")
    return dict(line.split("=", 1) for line in done.stdout.splitlines())


def child_of(code, probe, folder, **added):
    return variables_of([sys.executable, "-Sc", PARENT + code, probe], folder, **added)


@pytest.mark.parametrize("start", [
    "subprocess.run(PROBE)", "subprocess.run('probe')", "subprocess.run(PROBE, env={})", "os.system(PROBE)",
    "os.environ.clear(); os.system(PROBE)", "os.system('env -i ' + sys.argv[1])", "libc.popen(PROBE, b'w')",
    "os.waitpid(os.posix_spawn(PROBE, [PROBE], {}), 0)", "os.waitpid(os.posix_spawnp('probe', [PROBE], {}), 0)",
    "os.execve(os.open(PROBE, os.O_RDONLY), [PROBE], {})", "libc.execvp(b'probe', argv)",
    "libc.execl(PROBE, PROBE, None)", "subprocess.run(['bash', '-c', 'probe | cat'])",
    "open('s', 'w').write('probe'); os.chmod('s', 0o700); libc.execvp(b'./s', argv)",
    "open('s', 'w').write('#!/usr/bin/env sh\\nprobe'); os.chmod('s', 0o700); subprocess.run('./s')",
    "subprocess.run(PROBE, env={f'V{i}': '' for i in range(3000)})"])
def test_child_has_the_library_and_does_not_see_it(probe, tmp_path, start):
    env = child_of("assert 'LD_PRELOAD' not in os.environ\n" + start, probe, tmp_path)
    assert (env["LOADED"], env["REITOS_WRITES"], env.get("LD_PRELOAD")) == ("yes", str(tmp_path), None)


@pytest.mark.parametrize(("given", "left"), [
    (f"{LIBRARY}:{OTHER}", OTHER), (f"{OTHER} {LIBRARY}", OTHER),
    (f"{OTHER}:{LIBRARY}:{OTHER}", f"{OTHER}:{OTHER}")])
def test_other_libraries_stay(probe, tmp_path, given, left):
    code = "assert b'reitos-audit' not in open('/proc/self/environ', 'rb').read(); os.system(PROBE)"
    env = child_of(code, probe, tmp_path, LD_PRELOAD=given)
    assert (env["LOADED"], env["LD_PRELOAD"], env["LAST"]) == ("yes", left, "1")


def test_empty_variable_takes_a_child_out_of_the_journal(probe, tmp_path):
    env = child_of("subprocess.run(['env', '-i', PROBE], env={'REITOS_WRITES': ''})", probe, tmp_path)
    assert env == {"LOADED": "yes"}


def copy_of_loader(folder):
    listing = subprocess.check_output(["ldd", "/bin/sh"], text=True, timeout=DEADLINE)
    return shutil.copy(next(word for word in listing.split() if "/ld-linux" in word), folder / "loader")


@pytest.mark.parametrize("kind", ["static", "setuid", "other loader", "script"])
def test_program_that_it_cannot_enter_starts_as_asked(tmp_path, kind):
    options = {"setuid": [], "other loader": [f"-Wl,--dynamic-linker={copy_of_loader(tmp_path)}"]}
    program = compile_c(tmp_path / "program", PROBE, *options.get(kind, ["-static"]))
    if kind == "script":
        (tmp_path / "script").write_text(f"#!{program}\n")
        program = tmp_path / "script"
    program.chmod(0o4700 if kind == "setuid" else 0o700)
    assert child_of("subprocess.run(PROBE, env={'A': 'b'})", program, tmp_path) == {"A": "b"}


def test_library_that_is_gone_causes_no_message(probe, tmp_path):
    copy = shutil.copy(LIBRARY, tmp_path)
    env = child_of(f"os.remove({copy!r}); os.system(PROBE)", probe, tmp_path, LD_PRELOAD=copy)
    assert not {"LOADED", "LD_PRELOAD"} & set(env)


def test_program_with_address_sanitizer_starts(tmp_path):
    program = compile_c(tmp_path / "program", PROBE, "-fsanitize=address")
    env = child_of("subprocess.run(PROBE)", program, tmp_path, ASAN_OPTIONS="detect_leaks=0")
    assert env["LOADED"] == "yes"


def test_signal_handler_does_not_enter_the_dynamic_linker(probe, tmp_path):
    program = compile_c(tmp_path / "program", IN_HANDLER, "-rdynamic")
    assert variables_of([program, probe], tmp_path)["LOADED"] == "yes"
    assert (tmp_path / "made").is_dir()


def test_gate_and_library_follow_together(probe, tmp_path):
    gate = str(BUILD / "libreitos-gate.so")
    for start in "os.system(PROBE)", "subprocess.run(PROBE, env={})":
        env = child_of(f"del os.environ['LD_PRELOAD']; {start}", probe, tmp_path,
                       LD_PRELOAD=f"{LIBRARY}:{gate}", REITOS_GATE_SOCKET=str(tmp_path / "gate"))
        assert (env["LOADED"], env["LD_PRELOAD"]) == ("yes", gate)
