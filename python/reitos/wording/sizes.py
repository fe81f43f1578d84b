"""Sizes in the words of a report."""


def describe_size(size: float) -> str:
    """Returns a number of bytes in KiB, MiB or GiB, as in "7.6 MiB"."""
    for unit in "KiB", "MiB", "GiB":
        size /= 1024
        if size < 1024:
            break
    return f"{size:.1f} {unit}"
