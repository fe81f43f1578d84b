"""Declares the hooks that the registry cannot install, so that the list of patches is complete.

They are in C, or in code that runs before or without the package. No process imports this module; the list is
read from the sources (doctor/patch_list.py).
"""

from reitos.patches.patching import Patch

# In C: python/reitos_state, and the libraries of the tools.
Patch("tp_dealloc of the types of saved objects, including dict, list and object (C)",
      "Notices when an object dies, so that another one at its address is not taken for it.")
Patch("An audit hook (C)",
      "Notes the files, programs and connections that a cell uses, and the code that it runs.")
Patch("The handler of SIGTERM (C)",
      "Takes a savepoint before the process ends, unless the program has a handler.")
Patch("Write protection of large arrays, through userfaultfd (C)", "Finds the pages that a cell has changed.")
Patch("The CUDA driver's entry points, through libreitos-gate.so (C)",
      "With shared GPUs, makes a call wait until the kernel holds a GPU.")
Patch("The C library's calls that start programs, through libreitos-gate.so (C)",
      "With shared GPUs, keeps child processes in the queue when LD_PRELOAD is replaced.")
Patch("The C library's file and process calls, through libreitos-audit.so (C)",
      "Lists the files that native code and child processes write, and keeps those that they would destroy. "
      "Under reitos repeat and with a task cache, it also records reads.")
Patch("The C library's input and output, through libreitos-trace.so (C)",
      "While a trace is recorded, follows data between functions and processes.")

# In python/reitos/launch.
Patch("sys.meta_path, in a kernel that starts quickly", "Hands over a preloaded module on its first import.")
Patch("HistoryManager._get_hist_file_name", "Keeps IPython's history in memory, unless a file is configured.")
Patch("IPKernelApp.init_iopub", "Makes a kernel wait instead of dropping output that is not read at once.")
Patch("Exit handlers", "Stops ipykernel's threads in an order in which none can wait for ever.")

# In the tools' Python, which also runs where REITOS is not installed.
Patch("sys.monitoring, _imp.create_dynamic, IPython's pre_run_cell, exit handlers, os.register_at_fork",
      "While a trace is recorded, notes the user's calls and digests of their values.")
Patch("os.environ's item access, importlib.metadata's search of folders",
      "Under reitos repeat and with a task cache, records the variables and packages that are read.")

# In Jupyter Server, and not in a kernel.
Patch("ServerApp.cleanup_kernels, kernel_websocket_connection_class",
      "Under stock Jupyter, keeps the output that no open tab has received.")
