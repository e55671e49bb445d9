# Warren deploys a highly available RabbitMQ cluster, and verifies that it loses no confirmed messages.
#
#   make up      start a cluster from a fresh clone
#   make down    delete the cluster and all its messages
#   make test    run the unit tests, the linters and one journey on a real cluster
#   make help    list all targets
#
# Add STACK=name to use another stack than the one that is selected in Pulumi, or dev if none is selected.

# A typo must not affect the wrong stack. Variables are therefore accepted only on the command line, and
# unknown targets and variables are rejected before anything runs.
VARIABLES := STACK LOST YES UPGRADE HOURS SEED FORCE MODULE BUDGET SHARD SINCE FULL
GOALS := $(shell sed -n 's/^\.PHONY: //p' $(firstword $(MAKEFILE_LIST)))
given = $(strip $(foreach name,$2,$(if $(filter $1,$(firstword $(origin $(name)))),$(name))))
ifneq ($(filter-out $(GOALS),$(MAKECMDGOALS)),)
$(error unknown target $(filter-out $(GOALS),$(MAKECMDGOALS)). Use STACK=name to select a stack, or `make help` to list the targets)
endif
ifneq ($(filter-out $(VARIABLES),$(call given,command,$(.VARIABLES))),)
$(error unknown variable $(filter-out $(VARIABLES),$(call given,command,$(.VARIABLES))). The supported variables are $(VARIABLES))
endif
INHERITED := $(call given,environment,STACK LOST YES UPGRADE BUDGET SHARD SINCE)
ifneq ($(and $(INHERITED),$(filter up down verify soak bench test-faults long-suite,$(MAKECMDGOALS))),)
$(error $(INHERITED) is set in the environment. Unset it, or pass it on the make command line)
endif

ifneq ($(origin STACK),undefined)
ifneq ($(words $(STACK)),1)
$(error STACK must be the name of one stack)
endif
endif
STACK_FLAG := $(if $(STACK),--stack $(STACK))
# LOST=1, YES=1 and UPGRADE=1 correspond to flags of `warren up`. See its help for details.
flag = $(if $(filter-out 0 false no off,$($1)),$2)
# The images that `make test`, `make test-integration` and `make test-faults` need, respectively.
JOURNEY_IMAGES := $(if $(WARREN_TEST_IMAGE),,rabbitmq) haproxy:3.2 nettools:2
INTEGRATION_IMAGES := $(JOURNEY_IMAGES) rabbitmq:3.10 rabbitmq:4.0 prometheus:3.5 alertmanager:0.33 engine:newest
ALL_IMAGES := $(INTEGRATION_IMAGES) rabbitmq:4.3 disktools:3 clocktools:1 keepalived:2.3 celery:5.5
# The early checks read STACK_FILE, so that a problem is reported before the slow compilation. Only the warren command
# knows which stack is selected, so STACK_FILE is empty if the selected stack may be on other machines.
REMOTE_STACKS := $(shell grep -Els '^ *(warren:hosts|docker:host)' Pulumi.*.yaml)
STACK_FILE := $(patsubst %,Pulumi.%.yaml,$(notdir $(or $(STACK),$(if $(REMOTE_STACKS),,dev))))
tested_packages = awk '!/\[no test files\]$$/ { print; fflush() }'
heading = @printf '\n== %s\n' '$1'
SHELL := $(if $(SUDO_UID),tools/sudo-shell,bash)
# The make that comes with macOS ignores .SHELLFLAGS, so a recipe that relies on -e also sets it itself.
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
# Many tests measure time, so the goals must not run in parallel even with -j.
.NOTPARALLEL:

.PHONY: help
help: ## show this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "%-18s%s\n", $$1, $$2 }' $(MAKEFILE_LIST)
	@echo; echo "STACK=name chooses the stack. The default is the stack that is selected in Pulumi, or else dev."

# Whatever is missing for any of the goals is reported before the first goal starts.
$(filter-out help prerequisites,$(GOALS)): prerequisites
.PHONY: prerequisites
prerequisites:
	@STACK_FILE=$(STACK_FILE) tools/prerequisites $(MAKECMDGOALS)

# The warren command also obtains these images, but takes minutes to compile. Without a registry, building the
# images needs root, which the user should find out at once.
.PHONY: stack-images
stack-images:
	@set -e; for image in $$(sed -n 's|^[^#]*: warren/\([^ ]*\).*|\1|p' '$(STACK_FILE)' 2>/dev/null); do \
		docker image ls --quiet "warren/$$image" 2>/dev/null | grep . >/dev/null || images/build "$$image"; \
	done

.PHONY: tools
tools: ## find, download or build Pulumi and its plugins
	@tools/install

.PHONY: images
images: stack-images bin/warren ## pull or build the container images for STACK, and copy them to all its hosts
	@bin/warren images $(STACK_FLAG)

.PHONY: fault-tools
fault-tools: bin/warren ## build the images for injecting network, disk and clock faults
	@bin/warren images $(STACK_FLAG) --fault-tools

.PHONY: bin/warren
bin/warren: ## build the warren command
	@go build -o $@ ./cmd/warren

.PHONY: bin/warren-lab
bin/warren-lab: ## build warren-lab, which runs the benchmarks and simulates hosts
	@go build -o $@ ./lab

.PHONY: up
up: stack-images tools bin/warren ## create or update the cluster and its queues
	@bin/warren up $(STACK_FLAG) $(call flag,LOST,--lost) $(call flag,YES,--yes) $(call flag,UPGRADE,--upgrade)
	@echo "In this clone, the warren command is bin/warren."

.PHONY: down
down: tools bin/warren ## delete the cluster with all its messages
	@bin/warren down $(STACK_FLAG) $(call flag,LOST,--lost)

.PHONY: verify
verify: bin/warren ## check that the running cluster survives a stopped, a killed and a partitioned node
	@bin/warren verify $(STACK_FLAG) --report report

.PHONY: soak
soak: bin/warren ## inject random faults for HOURS hours (default 1); SEED=n repeats a run
	@bin/warren soak $(STACK_FLAG) --report report --duration $(or $(HOURS),1)h $(if $(SEED),--seed $(SEED))

.PHONY: bench
bench: fault-tools bin/warren-lab ## run the benchmarks; prints tables and writes report/
	@bin/warren-lab bench $(STACK_FLAG) --report report

# The linters include all checks of `go vet`, so `go test` does not have to repeat them.
.PHONY: unit
unit: ## run the unit tests, which do not need Docker
	@set -o pipefail; status=0; for module in . clients; do \
		go -C $$module test -vet=off -short ./... | $(tested_packages) || status=1; \
	done; exit $$status

.PHONY: examples
examples: ## vet and test the examples
	@set -eo pipefail; for module in examples/*/go.mod; do \
		go -C "$${module%/go.mod}" vet -tags cluster ./...; \
		go -C "$${module%/go.mod}" test -vet=off ./... | $(tested_packages); \
		printf 'ok  \t%s\n' "$${module%/go.mod}"; \
	done

# The pattern */ leaves out the hidden directories, which contain downloaded code. go vet cannot run a tool
# whose path has a space, so the tool is built outside the clone.
.PHONY: lint
lint: ## run gofmt, the project's own checks, and golangci-lint, which includes vet
	@tools/install lint
	@set -e; files=$$(gofmt -l */); \
		test -z "$$files" || { echo "These files are not formatted; run gofmt -w on them:" $$files >&2; exit 1; }
	@set -e; tools=$$PWD/.warren/tools; temporary=$$(mktemp -d); trap 'rm -r "$$temporary"' EXIT; \
	go build -o "$$temporary/conventions" ./tools/conventions; \
	for module in . clients; do \
		go -C $$module vet -tags cluster -vettool="$$temporary/conventions" ./...; \
		(cd $$module && "$$tools/golangci-lint" run --show-stats=false ./...); \
		printf 'ok  \t%s\n' "$$(go -C $$module list -m)"; \
	done

.PHONY: test
test: ## run the unit tests, the linters and one journey on a real cluster; FULL=1 for unit-strict
	@tools/test $(call flag,FULL,unit-strict)

.PHONY: journey
journey: journey-images tools ## deploy, verify, restart, back up, restore and destroy a temporary cluster
	@set -o pipefail; log=.warren/journey.log; \
		tools/cluster-tests ./test/journey -run TestJourney -v -timeout 45m 2>&1 | tee $$log | \
			grep --line-buffered '^ok.*journey: ' || { cat $$log; exit 1; }

.PHONY: journey-images
journey-images:
	@for image in $(JOURNEY_IMAGES); do \
		docker image inspect "warren/$$image" >/dev/null 2>&1 || images/build "$$image" || exit; \
	done

.PHONY: test-integration
test-integration: ## run the other required tests, which need root and some Debian packages
	@$(MAKE) --no-print-directory --keep-going agent-race cluster-tests

.PHONY: vet-macos
vet-macos: ## check that all code and tests also compile for macOS
	$(call heading,Vet for macOS)
	@GOOS=darwin go vet -tags cluster ./...
	@GOOS=darwin go -C clients vet -tags cluster ./...

.PHONY: unit-strict
unit-strict: tools ## run the unit tests in full, including those that need root or another program
	@WARREN_TEST_STRICT=1 go test -vet=off ./...
	@go -C clients test -vet=off ./...

.PHONY: agent-race
agent-race: ## run the unit tests of the agent and the Go client with the race detector
	$(call heading,The agent and the Go client with the race detector)
	@CGO_ENABLED=1 go test -race -vet=off -short ./agent/...
	@CGO_ENABLED=1 go -C clients test -race -vet=off -short ./...

.PHONY: unit-race
unit-race: tools ## run all unit tests with the race detector, which needs a C compiler
	$(call heading,Unit tests with the race detector)
	@set -o pipefail; status=0; for module in . clients; do \
		CGO_ENABLED=1 go -C $$module test -race -vet=off -short ./... | $(tested_packages) || status=1; \
	done; exit $$status

.PHONY: cluster-tests
cluster-tests: integration-images tools ## run the short tier of the tests on real clusters
	$(call heading,Cluster tests)
	@tools/cluster-tests

.PHONY: integration-images
integration-images:
	@images/build $(INTEGRATION_IMAGES)

.PHONY: test-faults
test-faults: ## run all long tests, which takes many hours: races, macOS, models, the long suite, and all alerts
	@$(MAKE) --no-print-directory --keep-going unit-race vet-macos model-tests long-suite alert-tests

.PHONY: model-tests
model-tests: ## run many random schedules against the models of the planner and the client
	@status=0; export WARREN_SCHEDULES=100000; \
		go test -count=1 -timeout 60m ./internal/plan/... || status=1; \
		go -C clients test -count=1 -timeout 60m -run 'TestSchedules|TestSlowBroker|TestWhatIsReceived|TestMutants' || status=1; \
		exit $$status

.PHONY: long-suite
long-suite: test-images ## run the cluster tests that have not passed on this commit; accepts BUDGET, SHARD and SINCE
	@tools/cluster-tests --long $(if $(BUDGET),--budget $(BUDGET)) $(if $(SHARD),--shard $(SHARD)) \
		$(if $(SINCE),--since $(SINCE))

.PHONY: alert-tests
alert-tests: test-images ## check that every fault fires its alerts
	@WARREN_TEST_FAULTS=all tools/cluster-tests ./test/alerts -run TestFaultsFireTheirAlerts -timeout 10h

.PHONY: test-images
test-images: ## install the tools and images that the long tests need
	@images/build $(ALL_IMAGES)
	@tools/install
	@tools/install yaml

.PHONY: release
release: ## build archives, checksums and Debian packages into dist/; publishes nothing
	@tools/install release
	@set -e; VERSION=$$(sed -n 's/^var Version = "\(.*\)"$$/\1/p' internal/release/release.go | grep .); \
		COMMIT_DATE=$$(TZ=UTC git log -1 --format=%cd --date=iso-strict-local); \
		COMMIT_SECONDS=$$(git log -1 --format=%ct); \
		export VERSION COMMIT_DATE COMMIT_SECONDS; \
		.warren/tools/goreleaser release --snapshot --clean

.PHONY: module
module: ## change the path of the Go modules, as in MODULE=example.com/acme/warren
	@tools/module '$(MODULE)'
