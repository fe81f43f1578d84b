"""Runs a command on another kernel: Debian 11's Linux 5.10 under QEMU, or gVisor.

A guest sees this machine's programs, the checkout and its Python environments, read-only and at their usual
paths. It has an empty /tmp on a disk, and no network but its own loopback. Its output goes to ours.
"""

import json
import lzma
import os
import platform
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from daemon import BUILD, REPO
from debian_packages import unpacked
from waiting import TIME_SCALE

KERNEL_PACKAGE = "linux-image-5.10.0-32-amd64-unsigned"
MODULES = ["virtio", "virtio_ring", "virtio_pci", "virtio_blk", "fscache", "9pnet", "9pnet_virtio", "9p",
           "crc16", "crc32c_generic", "mbcache", "jbd2", "ext4"]  # each after those that it needs
BOOT_OPTIONS = ("console=ttyS0 loglevel=3 panic=-1 no_timer_check "
                # These only save time. Without random addresses, QEMU translates each library once.
                "mitigations=off cryptomgr.notests init_on_alloc=0 apparmor=0 norandmaps "
                "initcall_blacklist=tracer_init_tracefs")
XZ_MAGIC = b"\xfd7zXZ\0"
DISK_BYTES = 8 << 30  # sparse
ENVIRONMENT = ["HOME=/tmp", "LANG=C.UTF-8", "PATH=/usr/bin", "TERM=dumb", f"REITOS_BUILD={BUILD}",
               f"REITOS_TEST_TIME_SCALE={3 * TIME_SCALE}"]

INIT = """#!/busybox sh
set -e
/busybox mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t cgroup2 cgroup /sys/fs/cgroup
echo +memory >/sys/fs/cgroup/cgroup.subtree_control
mount -t devtmpfs dev /dev
mkdir /dev/shm /dev/pts
mount -t tmpfs shm /dev/shm
mount -t devpts pts /dev/pts
ln -s /proc/self/fd /dev/fd
for module in {modules}; do insmod /$module.ko; done
mount -t ext4 /dev/vda /tmp
chmod 1777 /tmp
number=0
for folder in {folders}; do
    mkdir -p "$folder"
    mount -t 9p -o trans=virtio,ro,cache=loose,msize=512000 share$number "$folder"
    number=$((number + 1))
done
hostname localhost
ip link set lo up
set +e
{command} </dev/null
echo $? >/dev/ttyS1
poweroff -nf
"""


def shared_folders():
    environments = list((REPO / "build").glob("venv*"))
    interpreters = [(folder / "bin/python").resolve().parents[1] for folder in environments]
    caches = [folder.resolve().parent for folder in environments]  # each share takes one of QEMU's 32 PCI slots
    wanted = ["/usr", "/etc/alternatives", REPO, BUILD, sys.prefix, *caches, *interpreters]
    folders = {Path(folder).resolve() for folder in wanted if os.path.isdir(folder)}
    return sorted(str(folder) for folder in folders if folders.isdisjoint(folder.parents))


def make_root(root):
    for name in "dev", "etc", "proc", "sys", "tmp", "var/tmp":
        (root / name).mkdir(parents=True)
    for name in "bin", "lib", "lib64", "sbin":
        (root / name).symlink_to(f"usr/{name}")
    (root / "etc/passwd").write_text("root:x:0:0::/tmp:/bin/sh\n")
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n")
    shutil.copy("/etc/ld.so.cache", root / "etc")
    return root


def make_initrd(folder, packages, shared, command):
    root = make_root(folder / "root")
    for file in packages / "bin/busybox", *packages.rglob("*.ko"):
        shutil.copy(file, root)
    line = shlex.join(["/usr/bin/env", "-C", str(REPO), *ENVIRONMENT, *command])
    (root / "init").write_text(INIT.format(modules=" ".join(MODULES), folders=shlex.join(shared), command=line))
    (root / "init").chmod(0o755)
    subprocess.run("find . | ./busybox cpio -o -H newc -R 0:0 >../initrd", shell=True, cwd=root, check=True)


def unpack_kernel(packages, target):
    """Spares the guest from decompressing itself, which is slow under emulation."""
    [file] = packages.glob("boot/vmlinuz-*")
    image = file.read_bytes()
    target.write_bytes(lzma.LZMADecompressor().decompress(image[image.index(XZ_MAGIC):]))


def run_printing(command, folder):
    """Returns the exit status. The output passes a pipe, because gVisor ignores the position in a file."""
    with subprocess.Popen(command, cwd=folder, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, errors="replace") as process:
        try:
            sys.stdout.writelines(process.stdout)
            return process.wait()
        finally:
            process.kill()  # at the test's time limit


def run_on_linux_5_10(folder, command):
    """Returns the command's exit status. `folder` is empty, and receives the guest's files."""
    if platform.machine() != "x86_64":
        pytest.skip("needs x86-64")
    kernel_files = ["./boot/vmlinuz-*", *(f"*/{name}.ko" for name in MODULES)]
    packages = unpacked("bullseye", {KERNEL_PACKAGE: kernel_files, "busybox-static": ["./bin/busybox"]})
    unpack_kernel(packages, folder / "vmlinux")
    shared = shared_folders()
    make_initrd(folder, packages, shared, command)
    subprocess.run(["/sbin/mkfs.ext4", "-q", "-O", "^orphan_file", "disk", f"{DISK_BYTES >> 10}k"], cwd=folder,
                   check=True)
    qemu = ["qemu-system-x86_64", "-nodefaults", "-display", "none", "-no-reboot", "-m", "2G",
            "-accel", "tcg", "-cpu", "Nehalem",
            # While the guest computes, its clock counts instructions. Neither emulation nor a loaded host
            # then makes it miss the product's deadlines.
            "-icount", "shift=0",
            "-kernel", "vmlinux", "-initrd", "initrd",
            "-append", BOOT_OPTIONS,
            "-serial", "stdio", "-serial", "file:status",
            "-drive", "file=disk,format=raw,if=virtio,cache=unsafe"]
    for number, path in enumerate(shared):
        qemu += ["-virtfs", f"local,path={path.replace(',', ',,')},mount_tag=share{number},"
                            "security_model=none,readonly=on,multidevs=remap"]
    try:
        assert run_printing(qemu, folder) == 0
    finally:
        (folder / "disk").unlink()
    status = (folder / "status").read_text()
    assert status, "the guest stopped before its command finished"
    return int(status)


def run_on_gvisor(folder, command):
    """Returns the command's exit status. `folder` is empty, and receives the guest's files."""
    if os.geteuid() != 0:
        pytest.skip("needs root")
    program = unpacked("trixie", {"runsc": ["./usr/bin/runsc"]}) / "usr/bin/runsc"
    root = make_root(folder / "root")
    (root / "tmp/.keep").touch()  # gVisor would cover an empty /tmp with a tmpfs
    mounts = [{"type": "tmpfs", "source": "shm", "destination": "/dev/shm"}]
    mounts += [{"type": "bind", "source": path, "destination": path, "options": ["ro"]}
               for path in shared_folders()]
    (folder / "config.json").write_text(json.dumps({
        "ociVersion": "1.0.0", "hostname": "localhost", "mounts": mounts,
        "root": {"path": str(root)},
        # The shell is process 1, and reaps orphans.
        "process": {"args": ["/bin/bash", "-c", shlex.join(command) + "; exit $?"], "env": ENVIRONMENT,
                    "cwd": str(REPO)}}))
    runsc = [program, f"--root={folder}/state", "--network=none", "--ignore-cgroups"]
    name = f"reitos-test-{os.getpid()}"
    try:
        return run_printing([*runsc, "run", name], folder)
    finally:
        subprocess.run([*runsc, "delete", "--force", name], check=True)
