"""The trackers and the witness tell a measurement of the machine from a result by the words of its name."""

import sys

import pytest
from cli import BUILD

sys.path.insert(0, str(BUILD / "python"))
from reitos.state.common.measurements import MEASUREMENT, is_timing


@pytest.mark.parametrize("text", [
    "step_time", "time/load", "train_runtime", "samples_per_second", "time_per_step", "stepTime", "latency_ms",
    "max_memory_allocated", "gpuMemoryUsed", "GPU_mem", "time_total_s", "fps", "t", "t_start", "imgs_per_s",
    "12.3 it/s", "took 0.3s", "step,loss,time", "5ms", "/tmp/x", "tmpab12_x9z", "ETA 0:12"])
def test_measurement(text):
    assert MEASUREMENT.search(text)


@pytest.mark.parametrize("text", [
    "sentiment", "member", "intersection", "time_loss", "timestep", "second_moment", "utility", "rapid", "beta",
    "endurance", "items", "x_t", "memorized", "step 3 sector 0.5", "train/score"])
def test_result(text):
    assert not MEASUREMENT.search(text)


def test_a_tracker_drops_only_what_is_surely_a_timing():
    assert all(map(is_timing, ["step_time", "speed/samples_per_second", "gpuMemoryUsed", "latency_ms"]))
    assert not any(map(is_timing, ["eval/max_speed", "eta", "val/t", "sentiment"]))
