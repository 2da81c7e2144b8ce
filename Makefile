# coatcheck: `make help` says what there is.

GO      ?= go
VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)

.DEFAULT_GOAL := help
.PHONY: help run test check-long build ext lint fmt bench chaos chaos-cluster test-apps test-matrix test-deb docker-test deb release clean

help: ## Show this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-13s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

run: ## Install what is missing, build, and serve the demo on http://127.0.0.1:8131
	tools/install.sh build run
	$(MAKE) build ext
	tools/run.sh

test: ## Install what is missing, build, and run every suite (ten minutes on two cores)
	tools/install.sh build run test
	$(MAKE) build ext
	tools/test.sh

check-long: ## Run what takes longer: fuzzing, all of the extension under valgrind, kills of PHP, daemon and hosts (30 minutes)
	tools/install.sh build run test
	$(MAKE) build ext
	tools/test.sh --long
	$(MAKE) chaos chaos-cluster

build: ## Build the daemon: bin/coatcheck, one static file
	CGO_ENABLED=0 $(GO) build -trimpath -buildvcs=false -ldflags '-s -w -X main.version=$(VERSION)' -o bin/coatcheck ./sidecar/cmd/coatcheck

ext: ## Build the PHP extension: phpext-shim/modules/coatcheck.so
	phpext-shim/build.sh

deb: ## Build the Debian packages coatcheck and php-coatcheck in dist/
	tools/install.sh build
	VERSION=$(VERSION) tools/deb/build.sh

release: ## Build packages for amd64 and arm64, archives and checksums in dist/
	tools/install.sh build
	VERSION=$(VERSION) tools/deb/build.sh --release

lint: ## Run golangci-lint and every other static check (the first run builds the linter: 8 minutes)
	tools/static.sh
	$(GO) tool -modfile=tools/tools.mod golangci-lint run

fmt: ## Format the Go and C sources and the shell scripts
	tools/fmt.sh

bench: ## Measure against phpredis, Redis, memcached and files, and print ratios (20 minutes)
	tools/install.sh build run bench
	$(MAKE) build ext
	tests/bench/run.sh
	tests/bench/run.sh -suite gate
	tests/bench/run.sh -suite values
	tests/bench/run.sh -suite memory

chaos: ## Kill the daemon 200 times, and strike PHP 5,000 times; nothing acknowledged may be lost (4 minutes)
	CRASH_ROUNDS=200 $(GO) test -count=1 -timeout 30m -v -run NothingAcknowledged ./tests/crash
	CHAOS_ROUNDS=5000 $(GO) test -count=1 -timeout 30m -v -run ChaosOfPHPProcesses ./tests/e2e

chaos-cluster: ## Simulate 1,000 clusters, and kill, stop, cut off and slow down hosts of real clusters, with all that they saw judged; CLUSTER_SEED repeats a run (needs root; 40 minutes)
	GOGC=400 $(GO) test -timeout 60m -run NothingAcknowledged ./sidecar/internal/cluster -seeds 1000
	CLUSTER_LONG=1 $(GO) test -count=1 -timeout 60m -v ./tests/cluster

test-apps: ## Run Debian's phpMyAdmin, Adminer and PostfixAdmin under nginx, with and without the gate (needs root)
	tools/install.sh build run apps
	$(MAKE) ext
	CI=1 $(GO) test -tags realapps -count=1 -timeout 20m -v ./tests/realapps

test-matrix: ## Repeat the package suites on PHP 8.4 with newer Laravel, Symfony and PHPUnit, in debootstrap roots (needs root; 30 minutes)
	tools/matrix/run.sh

test-deb: ## Install, upgrade and purge the packages in a clean Debian 12 (needs root; 5 minutes)
	tests/deb/run.sh

docker-test: ## Build the images from a base of our own, run compose, check 20 of 20 (needs root)
	COATCHECK_DOCKER_TEST=1 docker/test.sh

clean: ## Remove what the other targets made (files that git ignores)
	git clean -fdXq -- bin dist run tests phpext-shim
