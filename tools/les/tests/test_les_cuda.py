"""NVRTC compiles the kernels, but THEY ARE NOT RUN: the CUDA test double copies and computes nothing."""

import pytest

from cli import REPO
from cuda_double import CudaDouble
from gpu_lab import await_notice
from les_runner import SOLVER, run_python, solve, solver_error
from waiting import scaled, wait_until

SMALL = "run density-current --elements 12x4 --viscosity 1000"
pytestmark = pytest.mark.timeout(900)


@pytest.fixture(scope="module")
def nvrtc_folder():
    return next(REPO.glob("build/venv-ml/lib/python3*/site-packages/nvidia/*/lib/libnvrtc.so.*")).parent


def environment(cuda, *folders):
    return {
        "CUDA_DOUBLE_STATE": cuda.env["CUDA_DOUBLE_STATE"],
        "LD_PRELOAD": cuda.env["LD_PRELOAD"],  # hides the double from NVRTC
        "LD_LIBRARY_PATH": ":".join(map(str, [cuda.folder, *folders])),
    }


def test_missing_cuda_is_explained_and_keeps_the_checkpoint(tmp_path):
    first = solve(SMALL, "--until", 10, "--out", tmp_path / "run")
    (tmp_path / "libcuda.so.1").write_text("not a library" * 100)
    for env, message in [
        ({"LD_LIBRARY_PATH": str(tmp_path)}, "cannot load CUDA; install NVIDIA's driver"),
        (environment(CudaDouble(tmp_path / "none", gpus=0)), "no CUDA device is available"),
    ]:
        assert message in solver_error(SMALL, "--kernels", "cuda", "--out", tmp_path / "run", env=env)
    again = solve(SMALL, "--until", 10, "--out", tmp_path / "run")
    assert (again["first_step"], again["sha256"]) == (first["steps"], first["sha256"])


@pytest.mark.extended
@pytest.mark.parametrize("dim", [2, 3])
@pytest.mark.parametrize("moist", [0, 1])
def test_nvrtc_compiles_the_kernels(dim, moist, nvrtc_folder):
    run_python(
        """
        import ctypes
        from reitos_les._library import Error, library
        cubin, error = ctypes.c_void_p(), Error()
        dim, moist = map(int, sys.argv[1:])
        status = library.les_nvrtc_compile(dim, moist, 80, ctypes.byref(cubin), ctypes.byref(error))
        assert status == 0, str(error)
        header = ctypes.string_at(cubin, 64)
        assert header[:4] == b"\\x7fELF"
        image = ctypes.string_at(cubin, int.from_bytes(header[40:48], "little"))  # up to the section headers
        for name in (ctypes.c_char_p * 8).in_dll(library, "les_kernel_names"):
            assert b".text." + name + b"\\0" in image, name
    """,
        dim,
        moist,
        env={"LD_LIBRARY_PATH": str(nvrtc_folder)},
    )


@pytest.mark.extended
def test_driver_calls_carry_the_state_there_and_back(nvrtc_folder, tmp_path):
    cuda = CudaDouble(tmp_path, memory_mib=64)
    initial = solve(SMALL, "--until", 0, "--out", tmp_path / "cpu")
    result = solve(
        SMALL,
        "--kernels",
        "cuda",
        "--until",
        10,
        "--out",
        tmp_path / "gpu",
        env=environment(cuda, nvrtc_folder),
    )
    assert (result["kernels"], result["sha256"]) == ("cuda", initial["sha256"])
    assert result["launches"] == result["steps"] * 14 * 3
    assert result["bytes_copied"] == cuda.bytes_to_host() + cuda.bytes_to_device()


@pytest.mark.extended
def test_small_and_full_gpus_are_explained(nvrtc_folder, tmp_path):
    words = "run taylor-green --kernels cuda --out"
    for memory, context, message in (16, 1, "the grid needs"), (64, 60, "too little device memory is free"):
        cuda = CudaDouble(tmp_path / str(memory), memory_mib=memory, context_mib=context)
        assert message in solver_error(words, tmp_path / "out", env=environment(cuda, nvrtc_folder))
    assert not (tmp_path / "out").exists()


@pytest.mark.extended
def test_simulation_waits_in_the_gpu_queue(gpu_lab, nvrtc_folder):
    lab = gpu_lab()
    load_nvrtc = "".join(
        f"; ctypes.CDLL({str(path)!r})" for path in sorted(nvrtc_folder.glob("libnvrtc*.so.*"))
    )
    other, notebook = (
        lab.notebook(),
        lab.notebook(f"import ctypes{load_nvrtc}", "from reitos_les import Simulation"),
    )
    for cell in 'run = Simulation("rising-bubble", elements=(3, 3), kernels="cuda")', "run.advance(2)":
        finish = lab.occupy(other)
        request = notebook.c.execute_async(cell)
        await_notice(notebook, "Waiting for gpu=1")
        finish()
        assert notebook.collect(request).status == "ok"
    notebook.run("initial = Simulation('rising-bubble', elements=(3, 3))")
    assert notebook.text("print(run.step, run.kernels, run.sha256() == initial.sha256())").split() == [
        "2",
        "cuda",
        "True",
    ]


@pytest.mark.extended
def test_command_waits_in_the_gpu_queue(gpu_lab, nvrtc_folder, tmp_path):
    lab = gpu_lab()
    finish = lab.occupy(lab.notebook())
    libraries = f"LD_LIBRARY_PATH={lab.cuda.folder}:{nvrtc_folder}"
    words = [*SMALL.split(), "--kernels", "cuda", "--until", "10", "--out", tmp_path / "out"]
    with lab.start("exec", "--", "env", libraries, SOLVER, *words) as process:
        try:
            wait_until(lambda: "waits" in lab.states(), "the solver to queue")
            finish()
            output, errors = process.communicate(timeout=scaled(600))
        finally:
            process.kill()
    assert process.returncode == 0 and "NVIDIA Double" in output, errors
