"""As cases.py, with PyTorch: tensors and what is made of them."""

# ruff: noqa: E501 (programs in one line)
from cases import Case

CASES = []


def case(name, setup, check, **missing):
    CASES.append(Case(name, "import torch\n" + setup, check, missing))


# ---- values ----

case("dtypes", """
kinds = [torch.float32, torch.float64, torch.float16, torch.bfloat16, torch.int8, torch.int16, torch.int32, torch.int64,
         torch.uint8, torch.bool, torch.complex64, torch.complex128]
kinds += [getattr(torch, n) for n in ("uint16", "uint32", "uint64", "float8_e4m3fn", "float8_e5m2", "complex32") if hasattr(torch, n)]
many = [torch.arange(-3., 4).to(torch.complex64 if k.is_complex else torch.float32).to(k) for k in kinds]
dt = torch.bfloat16; size = torch.Size([1, 2]); where = torch.device("cpu"); order = torch.channels_last; lay = torch.strided
""", """
result = [repr(kinds), [bytes(t.untyped_storage() if hasattr(t, 'untyped_storage') else t._storage()).hex() for t in many], [str(t.dtype) for t in many],
          dt is torch.bfloat16, type(size).__name__, str(where), order is torch.channels_last, lay is torch.strided]
""")
case("shapes", """
s = torch.tensor(5.); e = torch.zeros(2, 0); n = torch.empty(0); x = torch.arange(24.).reshape(2, 3, 4); t = x.transpose(0, 2)
p = x.permute(2, 0, 1)[::2]; w = torch.ones(1, 3).expand(4, 3); cl = torch.rand(2, 3, 4, 5).to(memory_format=torch.channels_last)
""", """
result = [(v.tolist(), list(v.shape), v.stride(), v.storage_offset(), v.is_contiguous()) for v in (s, e, n, x, t, p, w)]
result += [cl.is_contiguous(memory_format=torch.channels_last), cl.stride()]
""")
case("large", "x = torch.arange(700000.); y = x[100:].reshape(2, -1); b = torch.ones(1 << 21, dtype=torch.bool)",
     "y[0, 0] = -1; x.add_(1); result = [x[100].item(), x.sum().item(), y.sum().item(), int(b.sum()), b.dtype is torch.bool]")
case("conjugates", "z = torch.tensor([1 + 2j, 3j]); c = z.conj(); m = c.imag; r = torch.view_as_real(z); h = c.detach()",
     "z[0] = 5 + 6j; result = repr([z, c, m, r, h, c.is_conj(), m.is_neg(), h.is_conj()])")
case("sparse", """
i = torch.tensor([[0, 1, 1], [2, 0, 2]]); v = torch.tensor([3., 4., 5.]); s = torch.sparse_coo_tensor(i, v, (2, 3)); c = s.coalesce()
r = s.to_dense().to_sparse_csr(); g = torch.sparse_coo_tensor(i, v, (2, 3), requires_grad=True)
""", "result = [s.to_dense().tolist(), s.is_coalesced(), c.is_coalesced(), r.to_dense().tolist(), str(r.layout), g.requires_grad]")
case("quantized", "q = torch.quantize_per_tensor(torch.tensor([-1., 0, 1, 2]), 0.1, 10, torch.quint8); q2 = torch.quantize_per_channel(torch.ones(2, 2), torch.tensor([.1, .2]), torch.tensor([0, 1]), 0, torch.qint8)",
     "result = [repr(q), repr(q2)]")
case("meta", "m = torch.empty(3, 4, device='meta')", "result = [str(m.device), list(m.shape), str(m.dtype)]")
case("meta_parameters", "net = torch.nn.Linear(3, 4, device='meta', dtype=torch.half); net.bias.requires_grad = False; net.weight.tag = 1; tied = [net.weight]; v = net.weight.detach()[1:, ::2]",
     "result = [repr([*net.parameters(), v]), tied[0] is net.weight, net.weight.tag, v.stride(), v.storage_offset(), list(net.to_empty(device='cpu').weight.shape)]")
case("names_of_dimensions", "import warnings; warnings.simplefilter('ignore')\nd = torch.zeros(2, 3)\nif hasattr(d, 'refine_names'): d = d.refine_names('a', 'b')",
     "result = getattr(d, 'names', None)")

# ---- memory that is shared ----

case("views", "x = torch.zeros(10); v = x[2:5]; w = x.view(2, 5); same = x; i = x.view(torch.int32); d = x.detach()",
     "v[0] = 9; i[0] = 1; result = [x.tolist(), w.tolist(), same is x, d.tolist(), v.data_ptr() - x.data_ptr(), v._base is x, d._is_view()]")
case("view_without_its_base", "v = torch.arange(10.).reshape(2, 5)[1]; o = torch.arange(6.)[::2]; pair = [v, v[1:]]",
     "pair[1][0] = 7; result = [v.tolist(), o.tolist(), pair[0] is v]")
case("views_with_another_storage", """
class Meta(torch.Tensor): pass
batch = torch.tensor([]).as_subclass(Meta); batch.set_(torch.ones(3).share_memory_().untyped_storage(), 0, (3,), (1,))  # as MONAI receives one from a worker
by_set = torch.zeros(4)[:3]; by_set.set_(torch.full((3,), 2.)); by_data = torch.zeros(4)[:3]; by_data.data = torch.full((3,), 3.)
base = torch.full((4,), 4.); left = base[1:]; twin = base[2:]; base.data = torch.zeros(4); later = by_data[1:]
tagged = torch.zeros(4)[:3]; tagged.data = torch.full((3,), 5.); tagged.tag = 1
grown = torch.arange(2.)[1:]; grown.resize_(4).fill_(6); values = torch.eye(2).to_sparse().values()
""", "twin[0] = 7; later[0] = 8; result = [t.tolist() for t in (batch, by_set, by_data, base, left, twin, later, tagged, grown, values)]")
case("views_of_the_graph", "x = torch.zeros(3); v = x[1:]; a, b = torch.ones(4).split(2); w = torch.ones(2, requires_grad=True)",
     """
v.mul_(0).add_(w * 3); x.sum().backward(); result = [w.grad.tolist(), x.requires_grad]
try: a.mul_(w)
except RuntimeError as e: result.append(str(e)[:60])
if torch.__version__ < '2': del result[2:]  # it does not tell how a view was made
""")
case("numpy_of_a_tensor", "import numpy as np\nt = torch.zeros(6); a = t.numpy(); b = t[2:4].numpy(); c = a[1:]",
     "a[0] = 1; b[0] = 2; t[5] = 3; c[0] = 4; result = [t.tolist(), a.tolist(), b.tolist(), np.shares_memory(a, b)]")
case("numpy_before_the_tensor", "import numpy as np\nb = torch.zeros(6)[2:4].numpy(); a = b.base; s = b",
     "b[0] = 2; result = [a.tolist(), b.tolist(), s is b]")
case("tensor_of_an_array", "import numpy as np\na = np.zeros(6); t = torch.from_numpy(a); p = torch.from_numpy(a[2:4]); u = torch.as_tensor(a)",
     "a[2] = 1; t[3] = 2; p[0] += 1; u[0] = 5; result = [a.tolist(), t.tolist(), p.tolist(), u.tolist()]")
case("tensor_before_its_array", "import numpy as np\np = t = f = None; a = np.zeros(6); p = torch.from_numpy(a[2:4]); t = torch.from_numpy(a); f = torch.from_numpy(a[1:])",
     "a[2] = 1; t[3] = 2; p[0] += 1; result = [a.tolist(), t.tolist(), p.tolist(), f.tolist(), a.base is None]")
case("array_in_a_container", "import numpy as np\nt = d = None; d = {'a': np.zeros(6), 'b': np.ones(3)}; t = torch.from_numpy(d['a']); u = [torch.from_numpy(d['b'])]",
     "d['a'][2] = 1; t[3] = 2; u[0][1] = 5; result = [d['a'].tolist(), t.tolist(), d['b'].tolist()]")
case("part_of_an_array_in_a_container", "import numpy as np\nt = d = None; d = {'a': np.zeros(6)}; t = torch.from_numpy(d['a'][2:4])",
     "d['a'][2] = 1; result = [t.tolist(), d['a'].base is None]")
case("array_of_large_memory", "import numpy as np\na = np.zeros((1000, 300)); t = torch.from_numpy(a); r = t.numpy()[5:]; g = torch.zeros(400000); h = g.numpy()",
     "a[6, 0] = 1; t[7, 0] = 2; h[3] = 4; g[4] = 5; result = [r.sum(), t.sum().item(), a.sum(), float(h.sum()), g.sum().item()]")
case("dlpack", "import numpy as np\nt = torch.zeros(5); a = np.from_dlpack(t); x = np.zeros(4); u = torch.from_dlpack(x)",
     "t[0] = 1; u[1] = 2; result = [a.tolist(), x.tolist()]")
case("memory_of_bytes", "b = bytearray(8); t = torch.frombuffer(b, dtype=torch.uint8)", "t[0] = 65; b[1] = 66; result = [bytes(b).decode('latin1'), t.tolist()]")
case("storages", "import warnings; warnings.simplefilter('ignore')\nt = torch.arange(4.); s = t.storage(); u = t[1:].untyped_storage() if hasattr(t, 'untyped_storage') else t[1:]._storage()",
     "t[0] = 7; u[4] = 0; result = [list(s), s.dtype is torch.float32, len(u), u.data_ptr() == t.data_ptr()]")
case("shared_with_processes", "t = torch.zeros(3).share_memory_(); m = torch.nn.Linear(2, 2).share_memory()", "result = [t.is_shared(), m.weight.is_shared(), t.tolist()]")
case("memory_map", "open('t.bin', 'wb').write(bytes(80)); t = torch.from_file('t.bin', shared=True, size=10); import numpy as np\na = torch.from_numpy(np.memmap('t.bin', 'u1', 'r+'))\nok = torch.ones(2)",
     "result = ok.tolist()", t="memory map", a="memory map")

# ---- autograd ----

case("gradients", "x = torch.ones(3, requires_grad=True); (x * 2).sum().backward(); g = x.grad; y = torch.ones(2)",
     "(x * 3).sum().backward(); result = [x.grad.tolist(), g is x.grad, x.is_leaf, x.requires_grad, y.requires_grad, y.grad]")
case("graph", "x = torch.ones(3, requires_grad=True); y = x * 2; loss = y.sum(); value = loss.item(); kept = loss.detach(); losses = [loss]; v = x[:2]",
     "x.data[0] = 5; result = [value, kept.item(), losses[0] is loss, [(t.tolist(), t.requires_grad, t.is_leaf) for t in (x, y, loss, v)]]")
case("graphs_of_unusual_tensors", """
class T(torch.Tensor): pass
x = torch.ones(2, 2, requires_grad=True); own = (x * x).as_subclass(T); sparse = x.to_sparse(); wide = x.sum().expand(3); z = (x * 1j).conj()
kept = x * x; kept.retain_grad(); kept.register_hook(abs); kept.sum().backward(); a, b = x.unbind()
with torch.no_grad(): row = kept[0]; stale = x[0]; x.add_(1)
""", "result = [type(own) is T, kept.grad.tolist(), row._base is kept, [(repr(t.detach()), t.requires_grad) for t in (own, sparse, wide, z, kept, a, row, stale)]]")
case("normalized_weights", "torch.manual_seed(1); net = torch.nn.utils.spectral_norm(torch.nn.Linear(2, 2)); net(torch.ones(2))",
     "net(torch.ones(2)).sum().backward(); result = net.weight_orig.grad.tolist()")
case("hooks_of_tensors", "got = []; x = torch.ones(2, requires_grad=True); h = x.register_hook(lambda g: got.append(g.tolist())); x.note = [1]",
     "(x * 3).sum().backward(); h.remove(); (x * 3).sum().backward(); result = [got, x.note]")
case("inference", "with torch.inference_mode(): i = torch.ones(3)", "result = [i.tolist(), i.is_inference()]")
case("class_of_tensors", """
seen = []
class T(torch.Tensor):
    @classmethod
    def __torch_function__(cls, f, types, args=(), kwargs=None):
        seen.append(1); return super().__torch_function__(f, types, args, kwargs or {})
t = torch.arange(3.).as_subclass(T); t.tag = 'x'; n = len(seen)
""", "result = [len(seen) == n, type(t) is T, t.tag, (t + 1).tolist(), type(t + 1) is T]")

# ---- models ----

case("module", """
torch.manual_seed(3)
class Net(torch.nn.Module):
    def __init__(self):
        super().__init__(); self.a = torch.nn.Linear(4, 4); self.b = torch.nn.Linear(4, 4); self.b.weight = self.a.weight
        self.norm = torch.nn.BatchNorm1d(4); self.register_buffer('seen', torch.zeros(1)); self.register_buffer('tmp', torch.zeros(1), persistent=False)
    def forward(self, x): self.seen += 1; return self.b(torch.relu(self.norm(self.a(x))))
net = Net(); w = net.a.weight; named = dict(net.named_parameters()); calls = []; seq = torch.nn.Sequential(torch.nn.Linear(4, 2), torch.nn.Dropout(.5)).eval()
h = net.a.register_forward_hook(lambda m, i, o: calls.append('old'))
net(torch.ones(3, 4)).sum().backward()
""", """
h2 = net.a.register_forward_hook(lambda m, i, o: calls.append('new'))
out = net(torch.ones(3, 4)).sum(); h.remove(); net(torch.ones(3, 4))
result = [out.item(), net.b.weight is net.a.weight is w, named['a.weight'] is w, calls, net.seen.item(), list(net.state_dict()), w.grad.sum().item(),
          type(w).__name__, seq.training, seq(torch.ones(1, 4)).tolist(), repr(net), net.norm.running_mean.tolist()]
""")
TRAIN = """
torch.manual_seed(1)
net = torch.nn.Sequential(torch.nn.Linear(3, 8), torch.nn.Tanh(), torch.nn.Dropout(0.2), torch.nn.Linear(8, 1))
x = torch.randn(32, 3); y = x.sum(1, keepdim=True); opt = torch.optim.OPT; sch = torch.optim.lr_scheduler.SCH
def train(n):
    for _ in range(n):
        opt.zero_grad(); loss = torch.nn.functional.mse_loss(net(x), y); loss.backward(); opt.step(); sch.step()
    return loss.item()
train(3)
"""
for name, opt, sch in (
        ("sgd", "SGD(net.parameters(), lr=0.1, momentum=0.9)", "StepLR(opt, 2, 0.5)"),
        ("adam", "Adam(net.parameters(), lr=0.01)", "LambdaLR(opt, lambda e: 1 / (e + 1))"),
        ("adamw_groups", "AdamW([{'params': net[0].parameters(), 'lr': 0.1}, {'params': net[3].parameters()}])", "OneCycleLR(opt, 0.1, total_steps=50)"),
        ("rmsprop", "RMSprop(net.parameters())", "CosineAnnealingLR(opt, 10)")):
    case("training_" + name, TRAIN.replace("OPT", opt).replace("SCH", sch), """
import warnings
torch.manual_seed(4)  # the generator goes on with the process: test_conformance.py
with warnings.catch_warnings(record=True) as said:
    warnings.simplefilter('always'); last = train(4)
result = [last, sch.get_last_lr(), opt.param_groups[0]['params'][0] is net[0].weight, [str(w.message) for w in said], len(opt.state), torch.rand(1).item()]
""")

case("parametrized", "torch.manual_seed(1); net = torch.nn.utils.parametrizations.orthogonal(torch.nn.Linear(2, 2)); n = [net]",
         "result = [net(torch.ones(1, 2)).tolist(), n[0] is net, type(net).__name__, list(net.state_dict())]")
case("hooks_of_optimizers", "p = torch.nn.Parameter(torch.ones(2)); opt = torch.optim.SGD([p], lr=1); n = []\nif hasattr(opt, 'register_step_post_hook'): opt.register_step_post_hook(lambda *a: n.append(1))",
     "p.sum().backward(); opt.step(); result = [n, p.tolist()]")
case("recurrent", "torch.manual_seed(2); net = torch.nn.LSTM(3, 4, 2, batch_first=True); x = torch.randn(2, 5, 3); att = torch.nn.MultiheadAttention(4, 2); lazy = torch.nn.LazyLinear(3)",
     "out, _ = net(x); o, _ = att(out, out, out); result = [out.sum().item(), o.sum().item(), list(lazy(x).shape), type(lazy).__name__]")
case("data", """
from torch.utils.data import DataLoader, Dataset, TensorDataset, random_split
class Squares(Dataset):
    def __len__(self): return 10
    def __getitem__(self, i): return torch.tensor(float(i * i))
gen = torch.Generator().manual_seed(5); loader = DataLoader(Squares(), batch_size=3, shuffle=True, generator=gen)
first = next(iter(loader)); a, b = random_split(TensorDataset(torch.arange(10.)), [7, 3], generator=gen)
""", "result = [first.tolist(), [t.tolist() for t in loader], [t.tolist() for t, in b], loader.generator is gen, torch.rand(2, generator=gen).tolist()]")
case("default_generator", "g = torch.default_generator; own = torch.Generator(); own.manual_seed(9)", "result = [g is torch.default_generator, own.initial_seed(), torch.rand(1, generator=own).item()]")
case("distributions", "d = torch.distributions.Normal(torch.zeros(2), torch.ones(2)); l = d.log_prob(torch.ones(2))", "result = [d.mean.tolist(), l.tolist(), repr(d)]")
case("step_hooks_under_a_scheduler", """
opt = torch.optim.Adadelta([torch.ones(1, requires_grad=True)]); sch = torch.optim.lr_scheduler.StepLR(opt, 2)
steps = []; opt.register_step_post_hook(lambda *arguments: steps.append(1)); opt.step()
""", "opt.step(); result = steps")
