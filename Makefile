# Run `make help` for a list of targets.

GO ?= go

# tools/dev/install.sh links the toolchain that go.mod names here if the installed Go is older.
export PATH := $(CURDIR)/bin/toolchain:$(PATH)

.DEFAULT_GOAL := help
.PHONY: help run test check-long build ext lint fmt bench chaos chaos-cluster test-cluster test-agents test-apps test-matrix test-portable test-fresh test-deb test-release test-kubernetes docker-test deb composer-archives release clean

help: ## List the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-17s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

run: ## Build and serve the demo on http://127.0.0.1:8131
	tools/dev/install.sh build run
	$(MAKE) build ext
	tools/demo/run.sh

test: ## Install dependencies, build, and run the static checks and test suites
	tools/dev/install.sh build run test lint
	$(MAKE) build ext
	tools/ci/test.sh

check-long: ## Run fuzzing, the full valgrind suite and the chaos tests
	tools/dev/install.sh build run test
	$(MAKE) build ext
	tools/ci/test.sh --long
	COATCHECK_TEST_LONG=1 $(GO) test -timeout 1h -run TestDurability ./sidecar/internal/journal
	COATCHECK_TEST_LONG=1 $(GO) test -count=1 -run TestNearCache ./tests/node/php
	$(MAKE) chaos chaos-cluster

build: ## Build the static binary bin/coatcheck
	CGO_ENABLED=0 $(GO) build -trimpath -buildvcs=false -ldflags '-s -w' -o bin/coatcheck ./sidecar/cmd/coatcheck

ext: ## Build the PHP extension: phpext-shim/modules/coatcheck.so
	phpext-shim/build.sh

deb: ## Build the Debian packages coatcheck and php-coatcheck in dist/
	tools/dev/install.sh build
	tools/packaging/build.sh deb

composer-archives: ## Build the Composer packages and the WordPress plugin in dist/
	tools/packaging/build.sh composer

release: ## Build every artifact in dist/; PLATFORMS=linux/amd64 limits those of the daemon
	tools/dev/install.sh build
	tools/packaging/build.sh release

lint: ## Run golangci-lint, actionlint, shellcheck, clang-format, cppcheck and phpcs
	tools/dev/install.sh lint
	tools/ci/static.sh

fmt: ## Format Go, C, PHP and shell sources
	tools/dev/install.sh lint fmt
	tools/dev/fmt.sh

bench: ## Benchmark against phpredis, Redis, memcached and files (30 minutes)
	tools/dev/install.sh build run bench
	$(MAKE) build ext
	tests/bench/run.sh
	tests/bench/run.sh -suite values
	tests/bench/run.sh -suite near-cache
	tests/bench/run.sh -suite memory

chaos: ## Check durability across 200 daemon crashes, 5,000 PHP faults and 5 million bots (needs root; 8 minutes)
	CRASH_ROUNDS=200 $(GO) test -count=1 -timeout 30m -v -run Kill_PreservesAcknowledgedWrites ./tests/node/crash
	CHAOS_ROUNDS=5000 $(GO) test -count=1 -timeout 30m -v -run Chaos_KilledAndPausedWorkers ./tests/node/php
	BOT_FLOOD=1 $(GO) test -count=1 -timeout 30m -v -run Bots ./tests/node/overload

chaos-cluster: ## Inject faults into simulated and real clusters; CLUSTER_SEED replays a run (needs root; 1 hour)
	GOGC=400 $(GO) test -timeout 60m -run WipedServer ./sidecar/internal/cluster/replica -seeds 300 -pace 10
	# A simulation owns its process's random source, so the 2,000 seeds are divided among processes.
	seq 1000 100 2900 | GOGC=400 xargs -P $$(nproc) -I FIRST \
		$(GO) test -timeout 60m -run PreservesAcknowledgedWrites ./sidecar/internal/cluster/replica -seed FIRST -seeds 100 -pace 10
	CLUSTER_LONG=1 $(GO) test -count=1 -timeout 60m -v ./tests/cluster

test-cluster: ## Run all scenarios with real clusters, including outages and alerts (needs root)
	tools/dev/install.sh build run test
	$(MAKE) build ext
	CLUSTER_ALL=1 $(GO) test -count=1 -timeout 30m ./tests/cluster

test-agents: ## Run the framework, differential and package suites through agents of three-server clusters
	tools/dev/install.sh build run test
	$(MAKE) build ext
	COATCHECK_TEST_AGENT=1 $(GO) test -count=1 -timeout 30m ./tests/compat/apps ./tests/compat/differential
	COATCHECK_TEST_AGENT=1 tests/compat/packages/run.sh laravel symfony wordpress

test-apps: ## Run Debian's MediaWiki, DokuWiki, phpMyAdmin, Adminer and PostfixAdmin under nginx (needs root)
	tools/dev/install.sh build run apps
	$(MAKE) ext
	CI=1 $(GO) test -tags realapps -count=1 -timeout 20m -v ./tests/compat/realapps

test-matrix: ## Run the PHP suites on PHP 8.1 to 8.6 and on old and new frameworks; ONLY selects a part (needs root)
	tools/ci/matrix/run.sh $(ONLY)

test-portable: ## Test the fallbacks for macOS on Linux, and cross-compile for macOS, musl and arm64
	tools/dev/install.sh build run test portable
	tools/ci/portable.sh

test-fresh: ## Follow the README on minimal Debian 12 and 13 systems, as a user with sudo (needs root; 45 minutes)
	tests/dist/fresh/run.sh

test-deb: ## Install, upgrade and purge the packages in a clean copy of this Debian release (needs root; 5 minutes)
	tests/dist/deb/run.sh

test-release: release ## Inspect the artifacts, and follow the framework guides with them (needs root)
	tools/dev/install.sh run test release
	tests/dist/release/run.sh

test-kubernetes: ## Test the Helm chart against a Kubernetes control plane, with real daemons (needs root)
	tools/dev/install.sh build run kubernetes
	$(MAKE) build ext
	CI=1 $(GO) test -tags kubernetes -count=1 -timeout 20m -v ./tests/dist/kubernetes

docker-test: ## Build the images on Debian 12 and 13, and test both Compose files (needs root)
	COATCHECK_DOCKER_TEST=1 docker/test.sh

clean: ## Remove build and test artifacts
	git clean -fdXq -- bin dist run tests phpext-shim
