"""Recognizes kernelspecs that do not declare transport encryption, because an earlier release wrote them."""

from typing import Any

ENCRYPTION = "supported_encryption"


def lost_encryption(argv: list[str], metadata: dict[str, Any]) -> object:
    """Returns the `supported_encryption` that an earlier release left out of a kernelspec, or None."""
    if "kernel-proxy" not in argv or ENCRYPTION in metadata:
        return None
    protection = metadata.get("reitos_protection")
    if not protection:  # from `reitos kernelspec install`
        return ["curve"]
    if protection.get("keeps_encryption"):  # the user has removed it
        return None
    return protection["original"].get("metadata", {}).get(ENCRYPTION)


def describe_remedy(name: str, metadata: dict[str, Any]) -> str:
    """Returns how the user gives a kernelspec its lost_encryption() back."""
    if "reitos_protection" in metadata:
        return f"run `reitos kernelspec protect --kernel {name}`"
    return "repeat the `reitos kernelspec install` command that created it"
