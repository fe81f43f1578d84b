# One place for the commands of a working day; the work is done by Meson, Ninja and scripts/.
.PHONY: help build run demo les wheel dist docs check check-changed check-heavy check-all check-gpu bench soak lint format clean distclean

help:
	@echo "make build        install what is missing, build build/reitosd, build/reitos, build/venv"
	@echo "make run          build, start the daemon here and print its URL"
	@echo "make demo         build, and show four notebooks that share one mock GPU"
	@echo "make les          also build the large-eddy solver, build/reitos-les"
	@echo "make wheel        build a self-contained wheel in dist/"
	@echo "make dist         build the wheel and a Debian package in dist/"
	@echo "make docs         build the manual as a site with search, in build/site"
	@echo "make check        run the unit tests and light end-to-end tests"
	@echo "make check-changed  run the checks that the changes since BASE (default: upstream) can affect"
	@echo "make check-heavy  run the other tests of CI (ML libraries, clusters, browsers, sanitizers)"
	@echo "make check-all    run both, and the long variations (Slurm, Kubernetes, JAX, other Pythons, fault schedules); resumes"
	@echo "make check-gpu    run the GPU tests on this host's idle NVIDIA GPUs"
	@echo "make bench        measure side by side with a stock Jupyter server"
	@echo "make soak         kill kernels and daemons at random moments, for a quarter of an hour"
	@echo "make lint         run only the linters and type checkers"
	@echo "make format       format the C sources"
	@echo "make clean        remove compiled files; distclean removes build/ altogether"

build:
	@scripts/build.sh

run: build
	@exec build/reitosd

demo: build
	@exec scripts/demo.sh

les: build
	@scripts/les.sh

wheel:
	@scripts/dist.sh wheel

dist:
	@scripts/dist.sh

docs:
	@scripts/docs.sh

check:
	@scripts/check.sh $(CHECK)

check-changed: build
	@build/venv/bin/python scripts/check/changed.py $(if $(BASE),--base $(BASE)) $(CHECK)

check-heavy:
	@scripts/check.sh $(CHECK) heavy

check-all:
	@scripts/check.sh --resume $(CHECK) light heavy extended

check-gpu:
	@scripts/check.sh $(CHECK) gpu

bench: build
	@scripts/bench.sh

soak: build
	@scripts/testenv.sh test tests/envs/requirements.txt
	@build/venv-test/bin/python tests/system/soak/soak.py $(SOAK)
	@build/venv-test/bin/python tests/system/soak/faults.py $(FAULTS)
	@build/venv-test/bin/python tests/system/soak/leases.py $(LEASES)
	@tests/lib/doubles/build.sh
	@build/venv-test/bin/python tests/system/soak/broker_faults.py

lint:
	@scripts/check.sh setup style lint

format:
	@scripts/testenv.sh format scripts/lint/format-requirements.txt
	@git ls-files -co --exclude-standard '*.c' '*.h' | xargs build/venv-format/bin/clang-format -i

clean:
	@if [ -f build/build.ninja ]; then ninja -C build -t clean; fi
	@rm -rf build-clang build-asan build-fuzz

distclean: clean
	@rm -rf build
