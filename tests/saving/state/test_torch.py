"""Saving and restoring PyTorch's objects and settings, with its CUDA build on the doubles of tests/lib/doubles.

REITOS_TORCH_PYTHON names another Python with PyTorch in which to run torch_cases.py as well."""

import hashlib
import json
import os
import subprocess
import textwrap

import pytest

from cuda_double import ML_PYTHON, REPO, CudaDouble
from lib_state import BUILD, HERE, python, run_cases
from torch_cases import CASES

OTHER_PYTHON = os.environ.get("REITOS_TORCH_PYTHON")


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    """Runs a script in a new process (torch_process.py) and returns its `result`."""
    folder = tmp_path_factory.mktemp("torch")
    env = CudaDouble(folder, gpus=2, memory_mib=256, trace=True).environ(
        PYTHONPATH=str(BUILD / "python"), PYTHONHASHSEED="7", OPENBLAS_NUM_THREADS="1", OMP_NUM_THREADS="1")
    with subprocess.Popen([ML_PYTHON, HERE / "torch_process.py"], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          text=True, env=env, cwd=folder) as server:
        def run_script(*parts, error=None):
            print(json.dumps("\n".join(map(textwrap.dedent, parts))), file=server.stdin, flush=True)
            answer = json.loads(server.stdout.readline())
            assert answer.get("error") == error, answer.get("error")
            return answer.get("result")

        yield run_script


@pytest.fixture(scope="module", params=["pinned", *filter(None, [OTHER_PYTHON])])
def outcome(request, run, tmp_path_factory):
    folder = tmp_path_factory.mktemp("cases")
    if request.param == OTHER_PYTHON:
        return run_cases(HERE / "torch_cases.py", folder, OTHER_PYTHON)
    script = f"import worker, torch_cases; os.chdir('{folder}'); result = worker.%s(torch_cases.CASES, '.')"
    run(script % "save", error="exit status -9")
    saved = {case.name: json.loads((folder / f"{case.name}.json").read_text()) for case in CASES}
    return saved, run(script % "load"), run(script % "plain")


@pytest.mark.parametrize("case", CASES, ids=lambda c: c.name)
def test_restores(case, outcome):
    saved, loaded, plain = (o[case.name] for o in outcome)
    for report in (saved, loaded["report"]):
        missing = {name: why for name, (how, why) in report.items() if how != "exact"}
        assert missing.keys() == case.missing.keys(), missing
        for name, part in case.missing.items():
            assert part in missing[name]
    assert "Traceback" not in str(plain)
    assert loaded["result"] == plain


@pytest.mark.extended
def test_only_changed_pieces_are_written(tmp_path):
    """Of a tensor of 64 MB: after it was read, after three numbers were written, and both once more when it was
    restored. Without the doubles, because pages are not watched once the CUDA driver is loaded."""
    done = python("-c", f"import runpy; print(runpy.run_path('{HERE}/torch_process.py')['pieces']('cpu'))",
                  interpreter=ML_PYTHON, cwd=tmp_path)
    sizes = json.loads(done.stdout)
    assert all(n < 200_000 for n in sizes), sizes


def test_sharing_memory_with_numpy_writes_nothing(tmp_path):
    """These calls make a storage look borrowed. Without the doubles, as above."""
    script = f"import runpy; print(runpy.run_path('{HERE}/torch_process.py')['shared_with_numpy']())"
    done = python("-c", script, interpreter=ML_PYTHON, cwd=tmp_path)
    *read_only, written = json.loads(done.stdout)
    assert read_only == [0] * 6 and written in (1, 2)  # its page may span two pieces


def test_torch_is_not_loaded_for_others():
    done = python("-c", "import sys, reitos.kernel.kernel\n"
                  "from reitos.state.process import ambient; ambient.capture()\n"
                  "print('torch' in sys.modules)", interpreter=ML_PYTHON)
    assert done.stdout.strip() == "False"


# ---- data sets of small tensors ----


def test_simple_tensors_are_written_as_by_their_handlers(run):
    run("import tensor_changes; tensor_changes.check_records()")


@pytest.mark.parametrize("seeds", [range(3), pytest.param(range(3, 15), marks=pytest.mark.extended)], ids=str)
def test_every_change_of_a_simple_tensor_is_saved(run, seeds):
    run(f"import tensor_changes\nfor seed in {seeds}: tensor_changes.check_changes(seed)")


def test_unusual_tensors_among_simple_ones(run):
    assert run("""
        import numpy as np
        one = torch.ones(2)
        mapped = torch.from_numpy(np.memmap("mapped", "f4", "w+", shape=2))
        rows = [one, one.pin_memory(), one.cuda(), one.to("meta"), one.to_sparse(), one.clone()]
        result = list(save(rows=rows, mapped=[one.clone(), rows[-1].numpy(), mapped], alias=rows[-1].numpy()))
    """) == ["mapped"]
    run("""
        load()
        one, pinned, on_gpu, meta, sparse, last = ns["rows"]
        assert pinned.is_pinned() and on_gpu.is_cuda and meta.is_meta and sparse.is_sparse
        ns["alias"][0] = 5
        assert last.tolist() == [5, 1] and not last.is_pinned()
    """)


def test_function_mode_does_not_see_simple_tensors_being_saved(run):
    assert run("""
        class Log(torch.overrides.TorchFunctionMode):
            def __torch_function__(self, function, types, args=(), kwargs=None):
                result.append(function.__name__)
                return function(*args, **kwargs or {})
        result, rows = [], [torch.ones(2) for _ in range(3)]
        with Log(), tempfile.TemporaryFile() as image:
            Changes(ns).save({"rows": rows}, {}, image.fileno())
            rows[0].sum()
    """) == ["sum"]


# ---- autograd ----


def test_finished_graph_of_many_terms_is_not_reported(run):
    run("""
        w = torch.ones(99, requires_grad=True)
        def total(): return torch.stack([(x + 1).mean() for x in w.exp()]).sum()
        finished = total(); finished.backward()
        save(finished=finished, pending=total())""")
    [notice] = run("result = load()")
    assert notice.startswith("Restored without an autograd graph: pending. ")


def test_backward_through_a_lost_graph_raises(run):
    assert run("""
        w = torch.ones(3, requires_grad=True)
        used = (w * w).sum(); used.backward()
        result = save(w=w, used=used, derived=used + 1, out=(w * w).sum(), nested={'a': [w.exp()]})""") == {}
    [notice] = run("result = load(); save()")
    assert notice.startswith("Restored without an autograd graph: nested, out. ")
    errors = run("""
        load(); result = []
        for loss in ns['used'], ns['out'], ns['out'] + ns['w'].sum():
            try: loss.backward()
            except RuntimeError as e: result.append(str(e))""")
    assert len(errors) == 3 and all("Run the forward pass again" in error for error in errors)


def test_gradients_of_named_inputs_through_a_lost_graph_raise(run):
    run("w = torch.ones(3, requires_grad=True); hidden = w * w; save(w=w, hidden=hidden, out=hidden.sum())")
    for _ in range(2):  # the second time, `derived` is itself restored
        errors, unaffected = run("""
            from torch.autograd import grad
            from torch.autograd.graph import get_gradient_edge
            load(); w, hidden, out = ns['w'], ns['hidden'], ns['out']
            derived, errors = ns.get('derived', out * 2 + w.sum()), []
            for use in (lambda: grad(out, w), lambda: grad(out, [w], allow_unused=True),
                        lambda: grad(out, w, materialize_grads=True), lambda: out.backward(inputs=[w]),
                        lambda: grad(derived, w), lambda: derived.backward(inputs=w),
                        lambda: grad(out, hidden, allow_unused=True), lambda: grad(hidden @ w, [hidden, w]),
                        lambda: grad(get_gradient_edge(derived), w, torch.tensor(1.))):
                try: errors.append(repr(use()))
                except RuntimeError as e: errors.append(str(e))
            result = errors, [w.grad, grad((w * 3).sum(), w)[0].tolist(),
                              grad(hidden @ hidden, hidden)[0].tolist()]
            assert not save(derived=derived)""")
        assert all("Run the forward pass again" in error for error in errors), errors
        assert unaffected == [None, [3, 3, 3], [2, 2, 2]]


def test_saving_leaves_a_graph_usable_and_runs_no_forward_pass(run):
    assert run("""
        from torch.utils.checkpoint import checkpoint
        w, passes = torch.ones(2, requires_grad=True), []
        out = checkpoint(lambda x: passes.append(1) or x * x, w, use_reentrant=False).sum()
        result = [save(out=out), len(passes)]
        out.backward(); result.append(w.grad.tolist())""") == [{}, 1, [2, 2]]


# ---- settings ----

SETTINGS = {  # statement, then an expression whose value it changes
    "process": ("""
        torch.manual_seed(3), torch.rand(5)
        torch.set_default_dtype(torch.float64), torch.set_grad_enabled(False), torch.set_num_threads(3)
        torch.set_deterministic_debug_mode(2), torch.set_printoptions(precision=2)
        b.cudnn.benchmark = True
        torch.nn.Linear(1, 1).register_forward_hook(print)""", """
        torch.get_default_dtype(), torch.is_grad_enabled(), torch.get_deterministic_debug_mode(),
        torch.get_num_threads(), b.cudnn.benchmark, torch.tensor(1 / 3), torch.rand(3).tolist(),
        torch.nn.Linear(1, 1).register_forward_hook(print).id"""),
    "fp32_precision": ("b.cuda.matmul.fp32_precision = 'tf32'; b.cudnn.conv.fp32_precision = 'ieee'\n"
                       "torch.set_default_dtype(torch.float64)",
                       "b.cuda.matmul.fp32_precision, b.cudnn.conv.fp32_precision, torch.get_default_dtype()"),
    "inherited_precision": ("b.fp32_precision = 'tf32'", "b.cuda.matmul.fp32_precision,"
                            "setattr(b, 'fp32_precision', 'ieee'), b.cuda.matmul.fp32_precision"),
    "allow_tf32": ("b.cuda.matmul.allow_tf32 = True; b.cudnn.allow_tf32 = False",
                   "b.cuda.matmul.allow_tf32, b.cudnn.allow_tf32, b.mkldnn.matmul.fp32_precision"),
    "attention": ("b.cuda.enable_flash_sdp(False); b.cuda.enable_math_sdp(False)",
                  "b.cuda.flash_sdp_enabled(), b.cuda.math_sdp_enabled(), b.cuda.mem_efficient_sdp_enabled()"),
    "reduction": ("b.cuda.matmul.allow_bf16_reduced_precision_reduction = False",
                  "b.cuda.matmul.allow_bf16_reduced_precision_reduction"),
    "default_device": ("torch.set_default_device('cuda')", "torch.empty(1).device"),
    "pending_seed": ("torch.manual_seed(7)", "torch.cuda.get_rng_state_all()"),
    "pending_seeds": ("torch.manual_seed(7); torch.cuda.manual_seed(8)", "torch.cuda.get_rng_state_all()"),
    "pending_state": ("torch.cuda.set_rng_state(torch.tensor([9, 4]).view(torch.uint8), 1)",
                      "torch.cuda.get_rng_state(1)"),
    "cuda_random": ("torch.manual_seed(7); torch.rand(9, device='cuda')", "torch.cuda.get_rng_state_all()"),
}


@pytest.mark.parametrize("name", SETTINGS)
def test_setting_survives_two_restores_without_initializing_cuda(run, name):
    statement, expression = SETTINGS[name]
    show = f"b = torch.backends; result = repr([{expression}])"
    expected = run("b = torch.backends", statement, "assert not save()", show)
    assert run(show) != expected
    assert run("result = [load(), save(), torch.cuda.is_initialized(), cuda_calls()]") == [[], {}, False, []]
    assert run("load()", show) == expected


def test_checkout_replaces_a_pending_seed(run):
    run("torch.manual_seed(7); torch.cuda.init(); save()")
    assert run("torch.manual_seed(8); load(); result = torch.cuda.initial_seed()") == 7
    assert run("load(); torch.manual_seed(8); result = torch.cuda.initial_seed()") == 8


def test_every_option_exists_in_the_pinned_version(run):
    assert run("from reitos.state.pytorch.torch_options import OPTIONS, capture\n"
               "torch.cuda.set_stream(torch.cuda.Stream(0))\n"  # the default stream is omitted
               "result = sorted(OPTIONS.keys() - capture(torch).keys())") == []


def test_option_that_cannot_be_read_is_reported_alone(run):
    run("torch.is_anomaly_enabled = lambda: 1 / 0; torch.backends.cudnn.benchmark = True; save()")
    [notice], benchmark = run("result = load(), torch.backends.cudnn.benchmark")
    assert benchmark and notice.endswith(": torch anomalies (ZeroDivisionError: division by zero)")


def test_current_device(run):
    run("torch.manual_seed(5); torch.cuda.set_device(1); torch.backends.cudnn.benchmark = True; save()")
    show = "result = [load(), torch.cuda.current_device(), torch.backends.cudnn.benchmark]"
    assert run(show) == [[], 1, True]
    [notice], *rest = run("os.environ['CUDA_VISIBLE_DEVICES'] = '0'; state.process.ambient.begin()", show)
    assert "could not be restored: current device = 1 (" in notice and rest == [0, True]


def test_save_makes_no_cuda_call_while_the_gpu_is_released(run):
    assert run("""
        from reitos.resources import gate
        gate.epoch = lambda: 1
        torch.cuda.set_device(1); torch.manual_seed(11)
        w = torch.ones(3).cuda().requires_grad_()
        assert not save(w=w, out=w * w, pinned=torch.ones(3).pin_memory(), own=torch.Generator('cuda'))
        gate.is_loaded = gate.released = lambda: True
        before = len(cuda_calls())
        result = save(new=torch.ones(2)), cuda_calls()[before:]""") == [{}, []]
    assert run("load(); result = ns['pinned'].is_pinned(), torch.cuda.current_device(),"
               " torch.cuda.initial_seed()") == [True, 1, 11]


# ---- device memory ----

NO_GPU = "os.environ['CUDA_VISIBLE_DEVICES'] = ''; state.process.ambient.begin()"
SAVE_ON_GPU = "x = torch.ones(3_000_000).cuda(); result = save(x=x, v=x[5:], small=torch.ones(3).cuda())"


def test_pinned_memory(run):
    run("p = torch.arange(4.).pin_memory(); save(p=p, v=p[1:], plain=torch.ones(2))")
    show = ("notes = load(); ns['v'][0] = 9\n"
            "result = notes, ns['p'].tolist(), [ns[n].is_pinned() for n in ('p', 'v', 'plain')]")
    assert run(show) == [[], [0, 9, 2, 3], [True, True, False]]
    [notice], *rest = run(NO_GPU, show)
    assert "restored unpinned" in notice and rest == [[0, 9, 2, 3], [False] * 3]


def test_pinned_memory_stays_shared_with_an_array(run):
    run("p = torch.zeros(2, pin_memory=True); save(p=p, a=p.numpy()); save()")
    [notice], values = run("notes = load(); ns['a'][0] = 9; result = notes, ns['p'].tolist()")
    assert "share memory with NumPy" in notice and values == [9, 0]


def test_kind_of_memory_outlasts_a_restore_without_a_gpu(run):
    driver = "import ctypes as c; driver = c.CDLL('libcuda.so.1')"
    assert run(driver, """
        torch.cuda.synchronize()
        assert driver.cuMemAllocManaged(c.byref(address := c.c_uint64()), c.c_size_t(16), 1) == 0
        paged = torch.frombuffer((c.c_float * 4).from_address(address.value), dtype=torch.float32).fill_(2)
        result = save(paged=paged, view=paged[1:], pinned=torch.ones(2).pin_memory())""") == {}
    assert "managed memory" in run(NO_GPU, "result = load(); ns['paged'][0] = 1; save()")[1]
    assert run(driver, """
        notes, managed = load(), c.c_uint()
        ns['view'][0] = 9
        driver.cuPointerGetAttribute(c.byref(managed), 8, c.c_uint64(ns['paged'].data_ptr()))
        result = notes, managed.value, ns['pinned'].is_pinned(), ns['paged'].tolist()
        """) == [[], 1, True, [1, 9, 2, 2]]


def test_device(run):
    """Restored to the device, and to the host where there is none, which is said."""
    assert run(SAVE_ON_GPU) == {}
    show = ("notes = load(); x = ns['x']\n"
            "result = notes, str(x.device), x.cpu().sum().item(), x[5:].data_ptr() == ns['v'].data_ptr()")
    assert run(show) == [[], "cuda:0", 3e6, True]
    [notice], *rest = run(NO_GPU, show)
    assert notice.startswith("Tensors from cuda:0 were restored to the CPU") and rest == ["cpu", 3e6, True]


def test_training_without_a_gpu_is_not_permanent(run):
    day = "load(); ns['model'](torch.ones(2)).backward(); ns['optimizer'].step(); save()"
    show = """
        notes, weight = load(), ns['model'].weight
        tensors = weight, weight.grad, *ns['optimizer'].state[weight].values()
        result = notes, [tensor.device.type for tensor in tensors]"""
    run("model = torch.nn.Linear(2, 1).cuda()",
        "save(model=model, optimizer=torch.optim.Adam(model.parameters()))")
    run(NO_GPU, day)
    assert run(show) == [[], ["cuda", "cuda", "cpu", "cuda", "cuda"]]  # Adam counts steps on the CPU
    run(NO_GPU, "os.environ['REITOS_KEEP_DEVICE'] = 'off'", day)
    assert run(show) == [[], ["cpu"] * 5]


def test_tensors_keep_their_identity_when_they_move_home(run):
    run("""
        w = torch.nn.Parameter(torch.ones(3 << 20).cuda()); w.grad = torch.full((3 << 20,), 2.).cuda()
        with torch.inference_mode(): inferred = torch.ones(2).cuda()
        x = torch.arange(6.).cuda()
        save(w=w, x=x, view=x[2:].view(2, 2).T, inferred=inferred, loss=w.sum(),
             conj=torch.tensor([1j]).cuda().conj())""")
    run("""
        from reitos.state.pytorch import displaced
        full = torch.empty(230 << 20, dtype=torch.uint8, device='cuda')
        load(changes=Changes(ns))
        tensors = [ns['w'].grad, *(ns[name] for name in ('x', 'view', 'inferred', 'loss', 'conj'))]
        array = ns['x'].cpu().numpy()
        displaced.move_home(ns)
        assert ns['w'].is_cuda and not any(tensor.is_cuda for tensor in tensors)
        del full
        displaced.move_home(ns)
        assert all(tensor.is_cuda for tensor in tensors) and not displaced.waiting()
        ns['x'][3].copy_(torch.tensor(9.))
        assert save() == {} and array[3] == 3 and ns['view'][1, 0].item() == 9 and ns['w'].grad[0].item() == 2
        assert ns['inferred'].is_inference() and ns['conj'].is_conj() and ns['loss'].requires_grad""")


def test_sparse_tensors_move_home(run):
    run("save(first=torch.ones(3 << 20).cuda(), coo=torch.eye(2).to_sparse().cuda(),"
        "     csr=torch.eye(2).to_sparse_csr().cuda())")
    assert run("""
        from reitos.state.pytorch import displaced
        full = torch.empty(240 << 20, dtype=torch.uint8, device='cuda')
        notes = load(changes=Changes(ns))
        assert not notes and ns['coo'].is_cpu, notes
        del full
        displaced.move_home(ns)
        assert not displaced.waiting()
        result = [(t.is_cuda, t.values().is_cuda, t.values().tolist()) for t in (ns['coo'], ns['csr'])]
        """) == [[True, True, [1, 1]]] * 2


def test_full_device_is_reported_as_out_of_memory(run):
    run(SAVE_ON_GPU)
    reasons, restored = run("full = torch.empty(240 << 20, dtype=torch.uint8, device='cuda')\n"
                            "result = load(), [n for n in ('x', 'v', 'small') if n in ns]")
    assert "cuda:0 is out of memory" in reasons[0] and restored == ["small"]


def test_storage_that_grows_in_place(run):
    assert run("x = torch.ones(3).cuda(); save(x=x)\n"
               "x.resize_(6).copy_(torch.arange(6.)); result = save()") == {}
    assert run("load(); result = ns['x'].cpu().tolist()") == [0, 1, 2, 3, 4, 5]


def test_device_budgets(run):
    missing = run("os.environ['REITOS_DEVICE_MIB'] = '8'", SAVE_ON_GPU)
    assert missing.keys() == {"x", "v"} and "REITOS_DEVICE_MIB" in missing["x"]
    missing = run("os.environ['REITOS_DEVICE_SECONDS'] = '0'", SAVE_ON_GPU)
    assert missing.keys() == {"x", "v", "small"} and "REITOS_DEVICE_SECONDS" in missing["x"]
    missing = run("os.environ['REITOS_DEVICE_MIB'] = 'lots'", SAVE_ON_GPU)
    assert "REITOS_DEVICE_MIB is 'lots'; set it to a number" in missing["x"]


def test_only_mirrors_need_host_memory(run):
    short = "state.common.host_memory.available = lambda: 1 << 20"
    assert run(short, SAVE_ON_GPU) == {}
    missing = run(short, "os.environ['REITOS_DEVICE_SECONDS'] = '600'", SAVE_ON_GPU)
    assert missing.keys() == {"x", "v"} and "free host memory" in missing["x"]


@pytest.mark.parametrize("limit", ["REITOS_DEVICE_MIB", "REITOS_DEVICE_SECONDS"])
def test_limits_are_lifted_for_a_device_that_others_wait_for(run, limit):
    limited, lifted, limited_again = run(f"""
        os.environ['{limit}'] = '0'
        result = [save(x=torch.ones(3_000_000).cuda())]
        state.pytorch.device_memory.lift_limits(); result.append(save())
        state.pytorch.device_memory.reset_limits(); result.append(save())""")
    assert limited == limited_again and limit in limited["x"] and lifted == {}


def test_device_buffers_are_read_in_any_mode(run):
    assert run("""
        x = torch.arange(5_000_001, dtype=torch.int32).cuda()  # more than one window
        torch.set_default_device('cuda')
        with torch.inference_mode(): result = [save(x=x)]
        result.append(save())""") == [{}, {}]
    assert run("load(); result = torch.equal(ns['x'].cpu(), torch.arange(5_000_001, device='cpu'))")


def test_snapshots_of_reitos_repeat_compare_device_memory(run):
    assert run("""
        from reitos import _state
        from reitos.repeat.images import describe
        from reitos.state.common.image_layout import Contents
        values, table = {'pair': [torch.ones(1 << 19).cuda(), torch.ones(1 << 19)]}, _state.buffers(False)
        with open('image', 'w+b') as f:
            _state.encode(values, f.fileno(), {'buffers': table, 'info': {}})
            contents = Contents(memoryview(f.read()))
        result = [[length for _, length in contents.buffers]]
        result.append(describe(values, ns, table)['pair'][4])
        values['pair'][0][-1:].copy_(torch.zeros(1))
        result.append(describe(values, ns, table)['pair'][4])""") == [[2 << 20, 2 << 20], 0, 1]


def test_only_changed_pieces_of_device_memory_are_written(run):
    """Also in the first save after a restore."""
    read, edited, restored, edited_again = run("result = pieces('cuda')")
    assert max(read, restored) < 32768 < min(edited, edited_again) and max(edited, edited_again) < 200_000


# ---- work in flight, streams and events ----


def test_copies_in_flight_are_awaited(run):
    assert run("""
        source, target = torch.ones(2).to('cuda:1'), torch.zeros(2).to('cuda:1')
        with torch.cuda.stream(torch.cuda.Stream(1)):
            target.copy_(source)
        host = source.to('cpu', non_blocking=True)
        result = host.tolist(), target.tolist(), save(host=host, target=target)""") == [[0, 0], [0, 0], {}]
    assert run("load(); result = ns['host'].tolist(), ns['target'].tolist()") == [[1, 1], [1, 1]]


def test_barrier_leaves_unused_devices_alone(run):
    assert run("""
        torch.cuda.init(); save(x=torch.ones(2))
        result = [torch._C._cuda_hasPrimaryContext(0)]
        save(x=torch.ones(300).to('cuda:1')); save()
        result.append(torch._C._cuda_hasPrimaryContext(0))""") == [False, False]


def test_barrier_sees_a_capture_in_another_thread(run):
    assert run("""
        from concurrent.futures import ThreadPoolExecutor
        wait = state.pytorch.device_barrier.wait
        with torch.cuda.graph(torch.cuda.CUDAGraph()):
            result = [wait().name, ThreadPoolExecutor().submit(wait).result().name]
        result.append(wait().name)""") == ["CAPTURING", "CAPTURING", "QUIET"]


def test_small_tensors_share_a_barrier_and_a_read(run):
    calls = run("""
        save(losses=[torch.tensor(float(n)).cuda() for n in range(300)]); save()
        ns['losses'][77].copy_(torch.tensor(-1.))
        before = len(cuda_calls()); save(); result = cuda_calls()[before:]""")
    assert calls.count("cudaDeviceSynchronize") == 1 and sum("cuMemcpy" in call for call in calls) == 2
    assert run("load(); result = [loss.item() for loss in ns['losses'][76:79]]") == [76, -1, 78]


def test_streams_and_events_outlast_a_restore_without_a_gpu(run):
    assert run("""
        side, done = torch.cuda.Stream(), torch.cuda.Event(enable_timing=True)
        with torch.cuda.stream(side): same = torch.cuda.current_stream()
        done.record()
        result = save(held=[side, same, torch.cuda.Stream(1, priority=-1), torch.cuda.default_stream(),
                            torch.Stream(), done, torch.cuda.Event(), torch.Stream().record_event(),
                            torch.cuda.get_device_properties(1)])""") == {}
    assert "unusable until" in run(NO_GPU, "result = load(); assert not save()")[0]
    assert "CUDA" in run(NO_GPU, """
        load()
        try: ns['held'][5].record()
        except RuntimeError as error: result = str(error)""")
    [notice] = run("""
        result = load()
        side, same, urgent, default, generic, done, unused, generic_done, properties = ns['held']
        assert side == same and default == torch.cuda.default_stream() and type(generic) is torch.Stream
        assert len({s.stream_id for s in (side, default, generic, torch.cuda.Stream())}) == 4
        assert (urgent.priority, urgent.device.index) == (-1, 1) and unused.device is None
        assert done.query() and generic_done.query() and properties is torch.cuda.get_device_properties(1)""")
    assert "elapsed times" in notice


SIMULATED_XPU = """
    import contextlib
    waits, generator = [], torch.Generator()
    vars(torch.xpu).update(_is_compiled=lambda: True, _initialized=True, device_count=lambda: 2,
                           default_generators=[generator], memory_reserved=int, device=contextlib.nullcontext,
                           is_current_stream_capturing=bool)
    torch.accelerator.synchronize = waits.append"""


def test_other_accelerators_are_awaited_and_keep_their_random_state(run):
    draw = "result = waits, torch.rand(2, generator=generator).tolist()"
    waits, numbers = run(SIMULATED_XPU, "generator.manual_seed(5)", draw, "save(x=torch.ones(1))", draw)
    assert waits == [1] and run(SIMULATED_XPU, "load()", draw)[1] == numbers


# ---- storages without readable data ----

DAMAGES = {
    "overwritten": "torch._C._set_storage_data_ptr_access_error_msg(t.untyped_storage()._cdata, 'overwritten')",
    # Reading beyond an allocation fails as reading unmapped memory does.
    "unmapped": "t.set_(torch._C._construct_storage_from_data_pointer(end - 8, t.device, t.nbytes))",
}


@pytest.mark.parametrize("size", [1000, 1 << 19])
@pytest.mark.parametrize("damage", DAMAGES)
def test_unreadable_storages_cost_only_their_owners(run, damage, size):
    assert run(f"""
        block = torch.empty(20 << 20, dtype=torch.uint8, device='cuda')
        end = block.data_ptr() + block.nbytes
        names, changes = {{name: torch.ones({size}).cuda() for name in 'abcdefghijkl'}}, Changes(ns)
        with open('image', 'w+b') as f:
            changes.save(names, {{}}, f.fileno())
            for t in list(names.values())[1:-1]: {DAMAGES[damage]}
            names['a'][0].copy_(torch.tensor(5.))
            changes.forget(); changes.save(names, state.process.ambient.capture(), f.fileno())
        result = sorted(changes.unsaved_names())""") == list("bcdefghijk")
    assert run("load(); result = ns['a'][0].item(), ns['l'][-1].item()") == [5, 1]


WRAPPER = "from torch.testing._internal.two_tensor import TwoTensor"


@pytest.mark.parametrize("device", ["cpu", "cuda"])
@pytest.mark.parametrize("change", ["", "del TwoTensor.__tensor_flatten__"], ids=["flattened", "reduced"])
def test_wrapper_subclasses(run, device, change):
    assert run(WRAPPER, change, f"""
        def pair(): return TwoTensor(torch.ones(1 << 19).to('{device}'), torch.zeros(1 << 19).to('{device}'))
        w = torch.nn.Parameter(pair()); w.grad, w.label = pair(), 'mine'
        result = save(w=w, inner=w.a, loss=w.sum())""") == {}
    assert run(WRAPPER, """
        load(); w = ns['w']
        assert type(w) is type(w.grad) is TwoTensor and isinstance(w, torch.nn.Parameter) and w.requires_grad
        assert w.a is ns['inner'] and ns['loss'].grad_fn
        result = w.device.type, w.a[-1].item(), w.b[-1].item(), w.label""") == [device, 1, 0, "mine"]


def test_wrapper_subclasses_move_home(run):
    run(WRAPPER, "save(w=TwoTensor(torch.ones(3 << 20).cuda(), torch.ones(3 << 20).cuda()))")
    assert run("""
        from reitos.state.pytorch import displaced
        full = torch.empty(240 << 20, dtype=torch.uint8, device='cuda')
        load(changes=Changes(ns)); w = ns['w']
        assert w.is_cpu and displaced.holds_displaced([w], ns)
        del full
        displaced.move_home(ns)
        result = w.is_cuda, w.a.is_cuda, w.b.is_cuda, w.b[0].item()""") == [True, True, True, 1]


@pytest.mark.extended
def test_model_quantized_by_torchao(run):
    subprocess.run([REPO / "scripts/testenv.sh", "torchao", "tests/envs/torchao-requirements.txt"], check=True)
    [packages] = REPO.glob("build/venv-torchao/lib/*/site-packages")
    start = f"sys.path.append('{packages}'); import torchao.quantization as q"
    show = """
        weight = ns['model'].weight
        result = type(weight).__name__, weight.is_cuda, ns['model'].cpu()(torch.ones(1, 1024)).tolist()"""
    expected = run(start, """
        q.quantize_(model := torch.nn.Linear(1024, 1024), q.Int8WeightOnlyConfig())
        assert not save(model=model.cuda())""", show)
    assert run(start, "assert not load()", show) == expected


# ---- digests on the GPU ----


def test_digest_kernel_equals_the_host(run):
    """The double runs the kernel's source. There are more pieces than one launch takes."""
    assert run("""
        from reitos import _state
        host = torch.randint(256, (200_000,), dtype=torch.uint8)
        x = host.cuda()
        ranges = [(8 * (size % 9), size) for size in [*range(2200), *range(32700, 33100), 199_000]] * 15
        kernel = state.pytorch.device_digest.DigestKernel()
        computed = kernel.digests([(x.data_ptr() + start, size) for start, size in ranges])
        result = computed == [_state.piece_digests(host.numpy()[start:][:size]) for start, size in ranges]""")


@pytest.mark.parametrize("fault, cause", [("load", "cuModuleLoadData"), ("launch", "cuLaunchKernel"),
                                          ("wrong", "differ from the host's")])
def test_saves_fall_back_to_reading(run, fault, cause):
    [line], (read, edited, restored, edited_again) = run(f"""
        os.environ['CUDA_DOUBLE_DIGEST_FAULT'] = '{fault}'
        log = []
        state.pytorch.device_digest.fell_back.subscribe(log.append)
        result = log, pieces('cuda')""")
    assert cause in line
    assert max(read, restored) < 32768 < min(edited, edited_again) and max(edited, edited_again) < 200_000


def test_misaligned_storage_is_read(run):
    assert run("""
        x = torch.from_dlpack(torch.zeros(5000, dtype=torch.uint8).cuda()[1:])
        save(x=x); x[-1:].copy_(torch.ones(1, dtype=torch.uint8))
        result = x.untyped_storage().data_ptr() % 8, save(), load(), ns['x'][-1].item()""") == [1, {}, [], 1]


def test_ptx_is_current_and_assembles(tmp_path):
    ptx = BUILD / "python/reitos/state/pytorch/digest_kernel.ptx"
    source = (REPO / "python/reitos_state/digest_kernel.h").read_bytes()
    assert hashlib.sha256(source).hexdigest() in ptx.read_text(), "run scripts/digest-kernel.sh"
    [ptxas] = ML_PYTHON.parents[1].glob("lib/*/site-packages/triton/backends/nvidia/bin/ptxas")
    for architecture in "sm_75", "sm_90", "sm_120":
        subprocess.run([ptxas, "-arch", architecture, ptx, "-o", tmp_path / "cubin"], check=True)


def test_a_loader_s_warning_points_where_it_does_in_plain_python(run):
    files, batches = run("""
        import warnings
        from reitos.state.pytorch import loader_steps
        loader = torch.utils.data.DataLoader(range(9), pin_memory=True, pin_memory_device="cuda")
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            iterator = iter(loader)
        next(iterator), next(iterator)
        files = {each.filename.rpartition("/")[2] for each in caught if "pin_memory" in str(each.message)}
        result = sorted(files), loader_steps.count_batches()""")
    assert (files, batches) == (["dataloader.py"], 2)
