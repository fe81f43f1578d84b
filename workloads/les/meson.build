# A separate project, which finds libreitos-store through pkg-config. `make les` builds it.
project('reitos-les', 'c',
  license: 'Apache-2.0',
  meson_version: '>=1.0.0',
  default_options: ['c_std=gnu11', 'warning_level=2', 'werror=true', 'optimization=2', 'debug=false'])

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

# The library needs neither MPI nor NetCDF, so notebooks load neither.
solver = shared_library('reitos-les',
  'src/model/basis.c', 'src/model/case.c', 'src/model/config.c', 'src/model/thermo.c',
  'src/cases/bomex.c', 'src/cases/density_current.c', 'src/cases/isentropic_vortex.c',
  'src/cases/mountain_wave.c', 'src/cases/rising_bubble.c', 'src/cases/taylor_green.c',
  'src/kernels/select.c', 'src/solver/comm.c', 'src/solver/diagnostics.c', 'src/solver/halo.c',
  'src/solver/les.c', 'src/solver/mesh.c', 'src/solver/stepper.c',
  c_args: '-fno-semantic-interposition', link_with: variants,
  dependencies: [common, dependency('openmp')], install: true)

executable('reitos-les',
  'src/cli/arguments.c', 'src/cli/checkpoint.c', 'src/cli/files.c', 'src/cli/main.c',
  'src/cli/mpi_comm.c', 'src/cli/output.c', 'src/cli/run.c', 'src/cli/verify.c',
  link_with: solver, install: true,
  dependencies: [common, dependency('ompi-c'), dependency('netcdf'), dependency('jansson')])
