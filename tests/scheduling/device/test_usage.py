"""`reitos usage`: sums of a journal that the test writes."""

import json
from datetime import datetime, timezone

import pytest
from cli import Cli


@pytest.fixture
def cli():
    c = Cli()
    yield c
    c.close()


def entry(end, **fields):
    return json.dumps({"end": end, "user": "ada", "kernel": "0123456789", "path": "train.ipynb", "count": 1,
                       "held": 3600, "run": 3600, "devices": 1, "cores": 2, "joules": 3.6e6,
                       "measured": 1.8e6, **fields})


@pytest.fixture
def used(cli):
    folder = cli.data / "usage"
    folder.mkdir(parents=True)
    (folder / "2026-11.jsonl").write_text(entry("2026-11-30T12:00:00.000000Z", devices=2, waited=7) + "\n")
    (folder / "2026-12.jsonl").write_text("\n".join([
        entry("2026-12-01T12:00:00.000000Z", user="bob", kernel="k2", path="plot.ipynb", simulated=True),
        entry("2026-12-01T13:30:00.000000Z", count=0, run=0),
        entry("2026-12-01T14:30:00.000000Z", count=2),
        '{"end": "2026-12-01T1']))
    return cli


def test_rows(used):
    out = used.json("usage", "--by", "notebook", "--carbon", "100")
    assert [(r["notebook"], r["cells"], r["device_hours"], r["core_hours"]) for r in out["rows"]] == [
        ("train.ipynb", 2, 4, 6), ("plot.ipynb", 1, 1, 2)]
    total = out["total"]
    assert (total["kwh"], total["kwh_measured"], total["co2e_grams"]) == (4, 2, 400)
    assert (total["waited_seconds"], total["cost"]) == (7, None)
    assert (out["simulated_device_hours"], out["unreadable_lines"]) == (1, 1)
    days = used.json("usage", "--by", "day", "--since", "2026-12-01")["rows"]
    assert [(r["day"], r["device_hours"]) for r in days] == [("2026-12-01", 3)]
    assert used.json("usage", "--before", "2026-12-01")["total"]["device_hours"] == 2


def test_forecasts_are_labelled(used):
    """One of the four kilowatt-hours was drawn in the hour of the forecast."""
    (used.data / "carbon.csv").write_text("time_utc,g_per_kwh,basis\n2026-11-30T11:00,100,unlabelled\n"
                                          "2026-12-01T11:00,200,forecast\n2026-12-01T12:00,300,actual\n")
    arguments = "usage", "--carbon", "http://127.0.0.1:1/unused"  # the command reads only the cache
    assert used.json(*arguments)["carbon_forecast_kwh"] == 1
    assert "For 25% of the energy, the carbon intensity is a forecast" in used(*arguments).out


def test_beside_others(used):
    """The first kernel had two devices, from 11:00 on one day to 14:30 on the next."""
    out = used.json("usage")
    assert out["reserved_device_hours"] == 2 * 27.5 + 1
    assert out["culled_device_hours"] == 2 * 2.5 + 1


def test_text(used):
    used.env |= {"REITOS_PRICE_DEVICE": "2", "REITOS_PRICE_ENERGY": "0.5", "REITOS_CARBON": "FRA"}
    p = used("usage", "--by", "kernel")
    lines = p.out.splitlines()
    assert lines[0].split() == ["KERNEL", "RUNS", "ENERGY", "CO2E", "ENERGY-COST", "WAITED", "LEASED-GPUS",
                                "LEASED-CORES", "LEASE-COST"]
    assert " ".join(lines[1].split()) == "01234567 2 3.00 kWh 168 g 1.50 7.00 s 4.00 h 6.00 h 9.50"
    assert lines[3].split()[0] == "(all)" and lines[3].split()[-1] == "12.00"
    assert "Devices, partly SIMULATED, were held for 5.00 h." in p.out
    assert "56.0 h (reserved from first to last cell) or 6.00 h (released after 30 idle minutes)" in p.out
    assert "Energy: leased cores and GPUs 4.00 kWh (50% metered, the rest modelled)." in p.out
    assert "France" in p.out and "Our World in Data, CC BY 4.0" in p.out
    assert "Cost: 2 per device-hour, 0.5 per kWh" in p.out
    assert "/usage: 1" in p.err


def write_log(cli, name, *lines):
    (cli.data / "usage").mkdir(parents=True, exist_ok=True)
    (cli.data / "usage" / name).write_text("\n".join(lines))


def footprint(amounts, **fields):
    return json.dumps({"end": "2026-12-01T12:00:00.000000Z", "user": "ada", "kernel": "k1", "path": "a.ipynb",
                       "count": 1, "footprint": amounts, **fields})


def test_short_leases_are_not_rounded_to_nothing(cli):
    write_log(cli, "2026-12.jsonl", entry("2026-12-01T12:00:00.000000Z", held=12, run=12, unleased=True))
    text = cli("usage").out
    assert "were held for 12.0 s." in text and "12.0 s was used without a lease" in text


def test_the_baselines_include_running_cells_and_jobs(cli):
    """Neither has an execution count. The gap between two jobs of one name is nobody's reservation."""
    job = {"kernel": "exec:run:7:train", "count": 0}
    write_log(cli, "2026-12.jsonl", entry("2026-12-01T12:00:00.000000Z", **job),
              entry("2026-12-01T18:00:00.000000Z", **job))
    write_log(cli, "running-1", entry(f"{datetime.now(timezone.utc):%FT%T.%f}Z", count=0))
    report = cli.json("usage")
    assert report["total"]["device_hours"] == report["reserved_device_hours"] == 3
    assert report["culled_device_hours"] == 3


def test_kernels_without_a_notebook_do_not_share_cells(cli):
    write_log(cli, "footprint", footprint({"runs": 1, "cpu_s": 2}, path=""),
              footprint({"runs": 1, "cpu_s": 1}, path="", kernel="k2"))
    rows = cli.json("usage", "--by", "cell")["rows"]
    assert [(row["notebook"], row["cpu_seconds"]) for row in rows] == [("(kernel k1)", 2), ("(kernel k2)", 1)]
    assert [row["notebook"] for row in cli.json("usage", "--by", "notebook")["rows"]] == [""]
    assert "(no notebook)" in cli("usage", "--by", "notebook").out


def test_a_continuation_neither_adds_nor_renames_a_row(cli):
    saving = {"continued": 1, "spared_s": 3600}
    write_log(cli, "footprint", footprint({"runs": 1, "cpu_s": 2}, cell="loop", count=4),
              footprint(saving, cell="loop", count=5), footprint(saving, kernel="", path="/link/a.py", count=0))
    report = cli.json("usage", "--by", "cell")
    assert [row["cell"] for row in report["rows"]] == ["[4] loop"]
    assert report["savings"]["spared_hours"] == 2
    assert [row["kernel"] for row in cli.json("usage", "--by", "kernel")["rows"]] == ["k1"]


def test_hours_of_a_file(used):
    grid = used.work / "grid.csv"
    grid.write_text("hour_utc,DE,FR\n" + "".join(f"2026-12-01 {h:02}:00,{h * 10},0\n" for h in range(24)))
    out = used.json("usage", "--by", "user", "--carbon", f"{grid}:DE")
    grams = {r["user"]: r["co2e_grams"] for r in out["rows"]}
    assert grams["bob"] == pytest.approx(110)  # the hour before 12:00
    # half of each of two hours, twice; and one in a day that the file does not have
    assert grams["ada"] == pytest.approx((120 + 130) / 2 + (130 + 140) / 2 + 115)
    assert out["carbon_guessed_kwh"] == pytest.approx(1)
    p = used("usage", "--carbon", f"{grid}:DE")
    assert "25% of the energy was used in hours without carbon intensity data" in p.out
    assert "there are several columns" in used("usage", "--carbon", grid, rc=2).err


def test_footprints_and_overhead_change_no_bill_or_trace(used):
    used.env |= {"REITOS_PRICE_DEVICE": "2", "REITOS_PRICE_ENERGY": "0.5"}
    before, trace = used.json("usage"), used("usage", "--trace", "-").out
    (used.data / "usage/footprint").write_text(json.dumps({
        "end": "2026-12-02T12:00:00.000000Z", "user": "ada", "kernel": "0123456789", "path": "train.ipynb",
        "count": 3, "span": 60, "footprint": {"runs": 1, "gpu_j": 3.6e6, "cpu_s": 9, "leased_cpu_s": 9}}))
    after = used.json("usage", "--pue", "2")
    assert (after["total"]["kwh"], after["total"]["kwh_leased"], after["total"]["energy_cost"]) == (10, 4, 5)
    for field in "cells", "cost", "device_hours", "core_hours", "kwh_measured":
        assert after["total"][field] == before["total"][field]
    assert after["reserved_device_hours"] == before["reserved_device_hours"]
    assert used("usage", "--trace", "-").out == trace


def test_wrong_use(cli):
    for args, says in [(["--since", "yesterday"], "not a date"), (["--by", "moon"], "not one of"),
                       (["--carbon", "Atlantis"], "neither a file"), (["more"], "unexpected argument"),
                       (["--pue", "0.5"], "from 1 to 10")]:
        p = cli("usage", *args, rc=2 if says != "neither a file" else 1)
        assert says in p.err and not p.out


def test_nothing_yet(cli):
    assert "No usage recorded" in cli("usage").out
    assert cli.json("usage")["rows"] == []
