---
# Set the next five values for your site.
cluster: "my_cluster"
attributes:
  # The address of this portal, without a path. Only its pages may use the server.
  portal: "https://ondemand.example.org"
  # Shell commands that put reitosd and the kernels' Python on PATH.
  setup: "source /opt/reitos-venv/bin/activate"
  # The time limit and further sbatch options of GPU jobs on demand.
  gpu_time: "4:00:00"
  gpu_options: "--partition=gpu"
  gpu_mode:
    widget: select
    label: Hold GPUs
    help: Each choice has its own saved variables, so notebooks resume from your last session of the same kind.
    options:
      - [For the whole session, session]
      - [Only while cells use them, on-demand, {data-hide-gpus: true}]
  cores: {widget: number_field, label: Cores, value: 2, min: 1}
  memory: {widget: number_field, label: Memory (GiB), value: 8, min: 1}
  gpus: {widget: number_field, label: GPUs, value: 0, min: 0}
form:
  - portal
  - setup
  - gpu_time
  - gpu_options
  - bc_account
  - bc_queue
  - bc_num_hours
  - cores
  - memory
  - gpu_mode
  - gpus
