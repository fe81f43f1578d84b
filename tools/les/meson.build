# A separate project, which finds libreitos-store through pkg-config. `make les` builds it.
project('reitos-les', 'c',
  license: 'Apache-2.0',
  meson_version: '>=1.0.0',
  default_options: ['c_std=gnu11', 'warning_level=2', 'optimization=2', 'debug=false'])

# Fused multiply-add rounds differently, so results would depend on the processor.
add_project_arguments('-ffp-contract=off', '-fno-math-errno', '-D_GNU_SOURCE', '-Wshadow', '-Wvla',
  '-Wstrict-prototypes', '-Wmissing-prototypes', '-Wformat=2', '-Wundef', '-Wconversion',
  '-Wno-sign-conversion', language: 'c')

common = declare_dependency(include_directories: 'src',
  dependencies: [dependency('reitos-store'), meson.get_compiler('c').find_library('m')])

instruction_sets = {'scalar': ['-DLANES=1', '-fno-tree-vectorize'], 'simd128': ['-DLANES=2']}
if host_machine.cpu_family() == 'x86_64'
  instruction_sets += {'avx2': ['-DLANES=4', '-mavx2'], 'avx512': ['-DLANES=8', '-mavx512dq']}
endif
variants = []
foreach isa, flags : instruction_sets
  foreach dim : ['2', '3']
    foreach air, moist : {'dry': '0', 'moist': '1'}
      name = f'les_@isa@_@dim@d_@air@'
      variants += static_library(name, 'src/kernels/variant.c', dependencies: common,
        c_args: flags + ['-DVARIANT=' + name, '-DDIM=' + dim, '-DMOIST=' + moist])
    endforeach
  endforeach
endforeach

# One text for OpenCL and CUDA, in dependency order.
device_source = custom_target(output: 'device_source.c',
  input: ['src/device/dialect.cl', 'src/device/interface.h', 'src/model/constants.h',
    'src/model/element.h', 'src/model/physics.h', 'src/pointwise/flow.h', 'src/pointwise/closure.h',
    'src/pointwise/derivative.h', 'src/pointwise/limiter.h', 'src/pointwise/riemann.h',
    'src/pointwise/sources.h', 'src/pointwise/state.h', 'src/pointwise/terrain.h',
    'src/device/access.cl', 'src/device/volume.cl', 'src/device/faces.cl', 'src/device/update.cl',
    'src/device/halo.cl'],
  command: [find_program('python3'), files('embed.py'), '@OUTPUT@', '@INPUT@'])

# The library needs neither MPI nor NetCDF, so notebooks load neither. It loads OpenCL and CUDA only
# when they are requested.
solver = shared_library('reitos-les',
  'src/model/basis.c', 'src/model/case.c', 'src/model/case_file.c', 'src/model/config.c',
  'src/model/sounding.c', 'src/model/thermo.c',
  'src/cases/bomex.c', 'src/cases/density_current.c', 'src/cases/isentropic_vortex.c',
  'src/cases/mountain_wave.c', 'src/cases/rising_bubble.c', 'src/cases/taylor_green.c',
  'src/device/cuda.c', 'src/device/driver.c', 'src/device/nvrtc.c', 'src/device/opencl.c',
  device_source, 'src/kernels/select.c',
  'src/solver/comm.c', 'src/solver/device.c', 'src/solver/diagnostics.c', 'src/solver/halo.c',
  'src/solver/fourier.c', 'src/solver/les.c', 'src/solver/mesh.c', 'src/solver/statistics.c',
  'src/solver/stepper.c',
  c_args: '-fno-semantic-interposition', link_with: variants,
  dependencies: [common, dependency('openmp'), dependency('dl')], install: true)

executable('reitos-les',
  'src/cli/arguments.c', 'src/cli/case_text.c', 'src/cli/checkpoint.c', 'src/cli/files.c',
  'src/cli/main.c', 'src/cli/mpi_comm.c', 'src/cli/output.c', 'src/cli/run.c', 'src/cli/verify.c',
  link_with: solver, install: true,
  dependencies: [common, dependency('ompi-c'), dependency('netcdf'), dependency('jansson')])
