# `make run` runs the demo, `make test` runs the tests. Each target installs what it needs in `.venv`.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
DEMO_READY := $(VENV)/.demo-ready
READY := $(VENV)/.ready
SLOW_READY := $(VENV)/.slow-ready
LOCK := requirements.lock
# Python compiles a file at its first import. Most files of the libraries are never imported, and pip would spend half of its time on them.
INSTALL := $(BIN)/python -m pip install --no-compile --quiet --disable-pip-version-check --constraint $(LOCK)

# An empty value means that Python keeps compiled files. Without them, each process of the tests needs a second more to start.
export PYTHONDONTWRITEBYTECODE :=

MINUTES ?= 60

.PHONY: run test test-slow test-installs test-newest test-image test-machine drivers check nightly nightly-bugs nightly-lowest nightly-kafka kafka-tests bench docs format update clean

run: $(DEMO_READY)
	@$(BIN)/tautolog demo

# ARGS="..." gives more options to pytest, for example --junitxml=FILE for the duration of each test.
PYTEST := $(BIN)/python -m pytest -rfER --rerun-show-tracebacks --failures-at-once --durations=10 $(ARGS)

# These tests hardly wait, and each process needs many seconds to collect them. So there is only one for each core.
test: $(READY)
	@$(PYTEST) -nlogical --maxprocesses=4 --dist=worksteal -m "not slow and not apache_kafka"

# Five processes suit two cores, because tests with real brokers wait much of the time.
test-slow: $(SLOW_READY)
	@$(PYTEST) -n5 --dist=worksteal -m "slow and not apache_kafka"

# The tests have all extras, so they cannot show what a user's installation lacks. The README's extras are added to one without any.
USERS := build/users-venv
USERS_INSTALL := $(USERS)/bin/python -m pip install --no-compile --quiet --disable-pip-version-check --constraint $(LOCK)
test-installs:
	@$(PYTHON) -m venv --clear $(USERS)
	@$(USERS_INSTALL) .
	@$(USERS)/bin/tautolog simulate --profile swarm --seeds 0..5 --jobs 1 --out build/users-seeds
	@$(USERS_INSTALL) '.[worker,testing,prove]'
	@$(USERS)/bin/tautolog simulate --profile swarm --seeds 6..11 --jobs 1 --out build/users-seeds
	@$(USERS)/bin/python -m pytest -m "not slow" tests/simulation/core/test_kafka_machine.py

# `@simulated` depends on the internals of Python, so its quick tests also run on the newest one.
NEWEST_PYTHON ?= python3.14
NEWEST := build/newest-venv
test-newest:
	@$(NEWEST_PYTHON) -m venv --clear $(NEWEST)
	@$(subst $(VENV),$(NEWEST),$(INSTALL)) pip
	@$(subst $(VENV),$(NEWEST),$(INSTALL)) --editable '.[worker,testing,codecs,schemas]' --group test
	@$(NEWEST)/bin/python -m pytest -k "not cannot_have_a_second_copy" \
		$(patsubst %,tests/simulation/testing/simulation/test_%.py,kills machine patches separate_copies starts threads)

# It needs Docker, so `.ci/run` leaves it out.
test-image: $(READY)
	@$(BIN)/python tests/docker_image.py

# Debian in qemu: real power cuts, the systemd unit, and the guide for three hosts. It needs root. ARGS=--help shows its parts.
test-machine: $(READY)
	@PYTHONPATH=tests exec $(BIN)/python -m machine $(ARGS)

# The programs with which tests drive real clients. The tests call this target. go.sum, pom.xml and package-lock.json fix the versions.
DRIVERS := tests/support/drivers
KAFKAJS := examples/node_kafkajs
CHILD := examples/child_broker
drivers: build/drivers/with_go build/drivers/orders.test build/drivers/WithJava.class
drivers: $(KAFKAJS)/node_modules $(DRIVERS)/node_modules $(CHILD)/node/node_modules

# Go builds faster without optimization, and with fewer garbage collections. -modcacherw lets `rm` delete a temporary home folder.
GO := CGO_ENABLED=0 GOGC=400 go
GO_FLAGS := -buildvcs=false -modcacherw -gcflags='all=-N -l -dwarf=false' -ldflags=-w
build/drivers/with_go: $(wildcard $(DRIVERS)/*.go) $(DRIVERS)/go.mod $(DRIVERS)/go.sum
	@$(GO) -C $(DRIVERS) build $(GO_FLAGS) -o "$(CURDIR)/$@"

# With the versions and the flags of the drivers, Go has already compiled the client of this example.
build/drivers/orders.test: $(wildcard $(CHILD)/go/*)
	@$(GO) -C $(CHILD)/go test -c -vet=off $(GO_FLAGS) -o "$(CURDIR)/$@"

build/drivers/jars: $(DRIVERS)/pom.xml
	@rm -rf $@
	@mvn --quiet --batch-mode --file $< dependency:copy-dependencies -DoutputDirectory="$(CURDIR)/$@"

build/drivers/WithJava.class: $(DRIVERS)/WithJava.java $(CHILD)/java/src/test/java/OrdersTest.java build/drivers/jars
	@javac -proc:none -cp 'build/drivers/jars/*' -d $(@D) $(filter %.java,$^)

%/node_modules:
	@npm ci --prefix $* --silent --no-audit --no-fund --ignore-scripts

check: $(READY)
	@$(BIN)/ruff check .
	@$(BIN)/ruff format --check .
	@$(BIN)/mypy
	@$(BIN)/lint-imports --no-cache
	@if command -v actionlint >/dev/null; then actionlint; else echo "actionlint is not installed: .github/ was not checked"; fi

# The same tests at their full sizes, with fresh seeds. ARGS="--jobs N --only TEXT" chooses the processes and the tests.
nightly: $(SLOW_READY)
	@$(BIN)/python tests/nightly.py --minutes $(MINUTES) $(ARGS)

nightly-bugs: $(READY)
	@$(BIN)/python -m benchmarks.bugs histories --profiles small,small-cluster,default,power-cut,cluster --seconds 600 --shrink
	@for set in coordinators fatal-errors loading moves network steps tiered workers; do $(BIN)/python -m benchmarks.bugs $$set || exit; done
	@$(BIN)/python -m benchmarks.bugs.score --control --count 40 --seconds 20
	@$(BIN)/python -m benchmarks.bugs.score --sample $$(date +%Y%m%d) --seed $$(date +%Y%m%d)
	@$(BIN)/python -m benchmarks.bugs.conditions core/replication tests/unit/core/replication

nightly-lowest: $(READY)
	@$(BIN)/python -m pip install --quiet --disable-pip-version-check uv
	@$(BIN)/python tests/lowest_versions.py

# A real Apache Kafka must give the recorded answers. One process keeps the conversations in the order of the recording.
nightly-kafka: $(READY)
	@$(PYTEST) --timeout=1800 -m apache_kafka

# Apache Kafka's own integration tests. ARGS=--help shows how to choose classes, and how to run them on Apache Kafka.
SUITE := build/kafka-tests
SUITE_JAVA := java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp '$(SUITE)/classes:$(SUITE)/jars/*'
kafka-tests: $(READY) $(SUITE)/methods.txt
	@PYTHONPATH=tests exec $(BIN)/python -m kafka_suite $(ARGS)

$(SUITE)/jars: tests/kafka_suite/java/pom.xml
	@rm -rf $@
	@mvn --quiet --batch-mode --file $< dependency:copy-dependencies -DoutputDirectory="$(CURDIR)/$@"

$(SUITE)/methods.txt: $(wildcard tests/kafka_suite/java/*.java) $(SUITE)/jars
	@rm -rf $(SUITE)/classes $(SUITE)/common $(SUITE)/tautolog
	@javac -J-XX:TieredStopAtLevel=1 -proc:none -cp '$(SUITE)/jars/*' -d $(SUITE)/classes $(filter %.java,$^)
	@for patches in common tautolog; do $(SUITE_JAVA) kafkasuite.Patch $(SUITE)/$$patches $$patches || exit; done
	@$(SUITE_JAVA) kafkasuite.Catalog $(SUITE)/jars/*-test.jar >$@.new
	@mv $@.new $@

# With COMMITS="OLD [NEW]" or ROWS="NAME ...", it only compares brokers.
bench: $(READY)
	@$(BIN)/python -m benchmarks $(if $(COMMITS),--commits $(COMMITS)) $(if $(ROWS),--only $(ROWS))
ifeq ($(COMMITS)$(ROWS),)
	@$(INSTALL) --group peers
	@$(BIN)/python -m benchmarks.metrics
	@$(BIN)/python -m benchmarks.simulated
	@$(BIN)/python -m benchmarks.simulators
	@$(BIN)/python -m benchmarks.growth
	@$(BIN)/python -m benchmarks.limits
endif

docs: $(READY)
	@$(INSTALL) --group docs
	@$(BIN)/python -m tools.models.pages
	@NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build --strict --quiet
	@echo "docs: site/index.html"

format: $(READY)
	@$(BIN)/ruff check --fix-only --quiet .
	@$(BIN)/ruff format --quiet .

# Writes the newest versions that the ranges in pyproject.toml allow, for every supported Python and platform.
update: $(READY)
	@$(BIN)/python -m pip install --quiet --disable-pip-version-check --upgrade uv
	@$(BIN)/uv pip compile pyproject.toml --output-file $(LOCK) --universal --python-version 3.11 --upgrade --quiet \
		--custom-compile-command "make update" --all-extras \
		--group setup --group test --group dev --group docs --group test-slow --group peers

# Each of these three steps adds to the one before, so that the first command waits only for what the demo needs.
$(DEMO_READY): pyproject.toml $(LOCK)
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11) and "tautolog needs Python 3.11 or newer; this is " + sys.version.split()[0] + " (set PYTHON=...)")'
	@echo "setting up a virtual environment in $(VENV) (once)"
	@test -x $(BIN)/python || $(PYTHON) -m venv $(VENV)
	@$(INSTALL) pip
	@echo "installing Tautolog and the libraries of the demo (once, about 100 MB)"
	@$(INSTALL) --build-constraint $(LOCK) --editable ".[worker]"
	@touch $(DEMO_READY)

$(READY): $(DEMO_READY)
	@echo "installing the libraries and tools of the tests (once, about 500 MB; this can take a few minutes)"
	@$(INSTALL) --build-constraint $(LOCK) --editable ".[fast,redis,codecs,regex,oauth,schemas,prove,worker,rabbitmq,postgresql,remote]" --group test --group dev
	@touch $(READY)

$(SLOW_READY): $(READY)
	@echo "installing the libraries of the slow tests (once)"
	@$(INSTALL) --group test-slow
	@touch $(SLOW_READY)

clean:
	@rm -rf $(VENV) site build
