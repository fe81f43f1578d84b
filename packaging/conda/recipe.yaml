# Builds a conda package from this source tree; see docs/administration/operations.md.
context:
  version: ${{ load_from_file("../../python/reitos/__init__.py") | split('__version__ = "') | last | split('"') | first }}

package:
  name: reitos
  version: ${{ version }}

source:
  path: ../..

build:
  skip: not linux
  script: ${{ PYTHON }} -m pip install -v --no-deps --no-build-isolation .

requirements:
  build:
    - ${{ compiler("c") }}
    - ${{ stdlib("c") }}
    - ninja
    - nodejs 22.*
    - pkg-config
  host:
    - python
    - pip
    - meson-python
    - jansson
    - libcurl
    - libsqlite
    - libuv
    - openssl 3.*
    - xxhash
    - yaml
    - zeromq
    - zlib
    - zstd
  run:
    - python
    - cloudpickle >=3,<4
    - ipykernel >=6.17,<8
  ignore_run_exports:
    by_name: [xxhash] # only its header is used

tests:
  - script: reitos doctor

about:
  summary: Jupyter kernels that survive crashes and share GPUs
  license: Apache-2.0
  license_file: LICENSE
