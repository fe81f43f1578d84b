"""Saved state does not depend on the page size. A test double stands for a machine with 64 KiB pages."""

from daemon import BUILD
from live_notebook import Notebook

CREATE = """import zlib, numpy as np
rng = np.random.default_rng(0)
arrays = [rng.random(150_000 + 777 * i) for i in range(16)] + [rng.random(1 << 20)]
blob = rng.bytes(1_500_001)"""
CHECKSUMS = "print([zlib.crc32(x) for x in (*arrays, blob)])"
# The first two are in the second 32 KiB from each end, on a page that the array may share with other memory.
CHANGES = ["a[4200] += 1", "a[-4200] += 1", "a[30_000::20_011] += 1"]


def test_arrays_move_between_page_sizes(daemon_factory):
    daemon = daemon_factory(spares=0, zygote=False)
    notebook = Notebook(daemon)
    notebook.run(CREATE)
    double = str(BUILD / "tests/large_pages.so")
    for preload in double, double, "":
        for change in CHANGES:
            notebook.run(f"for a in arrays: {change}")
            notebook.calm()
        expected = notebook.text(CHECKSUMS)
        assert daemon.stop() == 0
        daemon.env["LD_PRELOAD"] = preload
        notebook = Notebook(daemon.start(), create=False)
        assert notebook.text(CHECKSUMS) == expected
        assert notebook.text("print('large_pages.so' in open('/proc/self/maps').read())") == str(bool(preload))
