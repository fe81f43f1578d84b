"""A seccomp filter that denies the connections, signals and truncations that Landlock leaves open.

The filter needs no privileges, and holds for native code and for every program that the process starts. It
sees a call's numbers, but not the address or the path behind a pointer. Where Landlock cannot tell the
process's own sockets and children from others, the filter therefore denies the call altogether. Python code
keeps such calls: own_processes.py checks the target, and uses call_with_pass(), which puts a mark into three
arguments that the call does not use. Anyone could do so, but no code does by accident.

apply() returns False on other architectures than x86-64 and aarch64, and where Linux refuses the filter.
"""

from __future__ import annotations

import ctypes
import errno
import os
import socket
import struct
from typing import NamedTuple

from reitos.isolation import landlock

PR_SET_SECCOMP, MODE_FILTER = 22, 2
LOAD, AND, JUMP_IF_EQUAL, JUMP_IF_AT_LEAST, RETURN = 0x20, 0x54, 0x15, 0x35, 0x06  # classic BPF
ALLOW, FAIL = 0x7FFF0000, 0x00050000  # FAIL takes an error number
NUMBER_AT, ARCHITECTURE_AT, ARGUMENTS_AT = 0, 4, 16  # in struct seccomp_data
X32_CALLS = 0x40000000  # x86-64 has a second set of numbers from here
PASS = 0x52454954, 0x4F532070, 0x61737321  # arbitrary values for the arguments 3 to 5
SOCKET_TYPE_MASK = 0xF
IP_ADDRESS_BYTES_MIN = 16  # Netlink's addresses are shorter, and getifaddrs() sends to one
MSG_FASTOPEN = 0x20000000  # makes a send connect, and Landlock does not check that


class Architecture(NamedTuple):
    code: int  # AUDIT_ARCH_* in linux/audit.h
    numbers: dict[str, int]


SHARED_NUMBERS = {"pidfd_send_signal": 424, "io_uring_setup": 425}
ARCHITECTURES = {
    "x86_64": Architecture(0xC000003E, {
        "open": 2, "socket": 41, "connect": 42, "sendto": 44, "sendmsg": 46, "kill": 62, "truncate": 76,
        "rt_sigqueueinfo": 129, "openat": 257, "sendmmsg": 307, **SHARED_NUMBERS}),
    "aarch64": Architecture(0xC00000B7, {
        "truncate": 45, "openat": 56, "kill": 129, "rt_sigqueueinfo": 138, "socket": 198, "connect": 203,
        "sendto": 206, "sendmsg": 211, "sendmmsg": 269, **SHARED_NUMBERS}),
}


class Condition(NamedTuple):
    """Compares the low 32 bits of an argument, after masking, with `value`."""

    argument: int
    value: int
    mask: int = 0xFFFFFFFF
    jump: int = JUMP_IF_EQUAL


class Rule(NamedTuple):
    """The first rule whose conditions all hold decides a call. A call without such a rule is allowed."""

    call: str
    error: int  # 0 allows the call
    conditions: tuple[Condition, ...] = ()


HAS_PASS = tuple(Condition(argument, value) for argument, value in enumerate(PASS, 3))


def _has_flag(argument: int, flag: int) -> tuple[Condition]:
    return (Condition(argument, flag, flag),)


def _allow_socket(family: int, kind: int, protocol: int) -> Rule:
    conditions = Condition(0, family), Condition(1, kind, SOCKET_TYPE_MASK), Condition(2, protocol)
    return Rule("socket", 0, conditions)


def _network_rules() -> list[Rule]:
    """Returns rules that leave connect() as the only way to reach another socket."""
    rules = [Rule("socket", 0, HAS_PASS), Rule("socket", 0, (Condition(0, socket.AF_NETLINK),))]
    for kind in socket.SOCK_STREAM, socket.SOCK_SEQPACKET:
        rules.append(_allow_socket(socket.AF_UNIX, kind, 0))
    for family in socket.AF_INET, socket.AF_INET6:  # programs bind these to find a free port
        for protocol in 0, socket.IPPROTO_TCP:
            rules.append(_allow_socket(family, socket.SOCK_STREAM, protocol))
    return [*rules,
            Rule("socket", errno.EACCES),
            Rule("sendto", errno.ENETUNREACH, (Condition(5, IP_ADDRESS_BYTES_MIN, jump=JUMP_IF_AT_LEAST),)),
            Rule("sendmsg", errno.ENETUNREACH, _has_flag(2, MSG_FASTOPEN)),
            Rule("sendmmsg", errno.ENETUNREACH, _has_flag(3, MSG_FASTOPEN)),
            Rule("io_uring_setup", errno.ENOSYS)]  # a ring's requests are not filtered


def choose_rules(landlock_version: int) -> list[Rule]:
    """Returns the rules that complete this version of Landlock, which is 0 for none."""
    rules = _network_rules()
    if landlock_version < landlock.UNIX_PATHS_SINCE:
        rules += Rule("connect", 0, HAS_PASS), Rule("connect", errno.ENETUNREACH)
    if landlock_version < landlock.SCOPES_SINCE:
        rules += (Rule("kill", 0, HAS_PASS),
                  Rule("kill", 0, (Condition(0, 0),)),  # the caller's own process group
                  Rule("kill", 0, (Condition(1, 0),)),  # only asks whether the process exists
                  Rule("kill", errno.EPERM),
                  Rule("rt_sigqueueinfo", errno.EPERM),
                  Rule("pidfd_send_signal", errno.ENOSYS))
    if 0 < landlock_version < landlock.TRUNCATION_SINCE:
        truncates_unwritten = os.O_TRUNC | os.O_RDONLY, os.O_TRUNC | os.O_ACCMODE  # Linux empties the file
        rules += (Rule("truncate", errno.EACCES),
                  Rule("open", errno.EACCES, (Condition(1, *truncates_unwritten),)),
                  Rule("openat", errno.EACCES, (Condition(2, *truncates_unwritten),)))
    return rules


def _step(operation: int, value: int, skip_if_true: int = 0, skip_if_false: int = 0) -> bytes:
    return struct.pack("HBBI", operation, skip_if_true, skip_if_false, value)


def _compile_rule(rule: Rule, number: int) -> list[bytes]:
    """Returns the steps of one rule. They are built from the end, to which each failed comparison skips."""
    steps = [_step(RETURN, FAIL | rule.error if rule.error else ALLOW)]
    for condition in reversed(rule.conditions):
        steps[:0] = (_step(LOAD, ARGUMENTS_AT + 8 * condition.argument), _step(AND, condition.mask),
                     _step(condition.jump, condition.value, skip_if_false=len(steps)))
    return [_step(LOAD, NUMBER_AT), _step(JUMP_IF_EQUAL, number, skip_if_false=len(steps)), *steps]


def compile_rules(rules: list[Rule], architecture: Architecture) -> list[bytes]:
    """Returns the filter's steps. It denies all calls of 32-bit programs, which have other numbers."""
    unknown = _step(RETURN, FAIL | errno.ENOSYS)
    steps = [_step(LOAD, ARCHITECTURE_AT), _step(JUMP_IF_EQUAL, architecture.code, skip_if_true=1), unknown,
             _step(LOAD, NUMBER_AT), _step(JUMP_IF_AT_LEAST, X32_CALLS, skip_if_false=1), unknown]
    for rule in rules:
        if rule.call in architecture.numbers:  # aarch64 has no open()
            steps += _compile_rule(rule, architecture.numbers[rule.call])
    return [*steps, _step(RETURN, ALLOW)]


def apply(landlock_version: int) -> bool:
    """Filters the calls of this thread, and of all that it starts. Returns whether that has worked."""
    architecture = ARCHITECTURES.get(os.uname().machine)
    if architecture is None or struct.calcsize("P") != 8 or not landlock.forgo_privileges():
        return False
    steps = compile_rules(choose_rules(landlock_version), architecture)
    code = ctypes.create_string_buffer(b"".join(steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    return bool(ctypes.CDLL(None).prctl(PR_SET_SECCOMP, ctypes.c_ulong(MODE_FILTER), program) == 0)


def call_with_pass(call: str, first: int, second: int | bytes, third: int = 0) -> int:
    """Makes a system call past the filter, and returns its result. Raises OSError."""
    number = ARCHITECTURES[os.uname().machine].numbers[call]
    arguments = [ctypes.c_long(each) if isinstance(each, int) else each
                 for each in (number, first, second, third, *PASS)]
    while (result := int(ctypes.CDLL(None, use_errno=True).syscall(*arguments))) < 0:
        error = ctypes.get_errno()
        if error != errno.EINTR:
            raise OSError(error, os.strerror(error))
    return result
