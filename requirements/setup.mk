# Installs what the Makefile's targets need into build/. A stamp file is written only after its step
# has succeeded, so it is safe to interrupt.

.PHONY: images other-images libraries qt broken-venv

# Most installed modules are never imported, so each is compiled only at its first use.
INSTALL := install --quiet --disable-pip-version-check --no-deps --no-compile --no-user
PIP := $(BIN)/python -m pip $(INSTALL)
# Like PIP_USER, which --no-user overrules, these would send the packages elsewhere.
unexport PIP_PREFIX PIP_ROOT PIP_TARGET

# Follows a failure of pip, whose own messages may be about a compiler.
COMPUTER := import platform as p; print("Python", p.python_version(), "on", p.system(), p.machine())
OR_EXPLAIN = || { printf '\ncannot install %s for %s: check the network, and see "Which computers work" in docs/how-to/install.md' \
	$< "$$($(BIN)/python -c '$(COMPUTER)')" >&2; exit 1; }

# Container images often set this. Each process that a test starts would compile everything again.
unexport PYTHONDONTWRITEBYTECODE

# `$(call PROGRESS,text) command` prints the text, and then a dot for each second of the command.
PROGRESS = printf '%s ' "$(1)" >&2; \
	(while kill -0 $$$$ 2>/dev/null; do printf . >&2; sleep 1; done) & trap "kill $$!; echo >&2" EXIT;

# A venv contains absolute paths, so it is created again when the clone has been moved. After an
# upgrade of Python, it no longer finds its packages, and is created again too.
CREATED := $(VENV)/created-$(firstword $(shell pwd -P | cksum))
BROKEN := $(shell $(BIN)/python -I -c 'import pip' 2>/dev/null || echo broken-venv)
# It is also created again if the command names another PYTHON than its own. The environment
# variable does not do that, because it may be meant for another program.
IDENTITY := -c 'import os, sys; print(sys.version_info[:2], os.path.realpath(sys.base_prefix))'
IF_OTHER = [ "$$($(PYTHON) $(IDENTITY))" = "$$($(BIN)/python $(IDENTITY))" ] || echo broken-venv
ifeq ($(origin PYTHON),command line)
BROKEN += $(shell exec 2>/dev/null; $(IF_OTHER))
endif
# The computer's own pip fetches a new one, which is faster. Where it cannot, venv brings an old one.
$(CREATED): $(BROKEN)
	@$(PYTHON) -c 'import sys; sys.version_info < (3, 14) and sys.exit("raftnow needs Python 3.14 or later: install one, and add its name to this command, as in PYTHON=python3.14")'
	@$(call PROGRESS,first run: creating $(VENV)) $(PYTHON) -m venv --clear --without-pip $(VENV) \
		&& $(PYTHON) -m pip --python $(BIN)/python $(INSTALL) --retries 1 --requirement requirements/pip.txt 2>/dev/null \
		|| $(PYTHON) -m venv --clear $(VENV)
	@touch $@

$(VENV)/base.installed: requirements/base.txt $(CREATED) pyproject.toml
	@$(call PROGRESS,installing $<) $(PIP) --requirement $< $(OR_EXPLAIN)
	@$(call PROGRESS,installing raftnow) $(PIP) --no-build-isolation --editable .
	@echo "to type 'raftnow' without its path: source $(BIN)/activate" >&2
	@touch $@

# In the venv, MicroPython's stubs would hide `time` and `os` when the host's code is checked.
$(VENV)/stubs.installed: requirements/stubs.txt $(VENV)/base.installed
	@$(call PROGRESS,installing $<) $(PIP) --upgrade --target build/stubs --requirement $<
	@touch $@

# The tests and the website's generators import raftnow's optional parts.
$(VENV)/test.installed: $(VENV)/viewer.installed $(VENV)/flash.installed $(VENV)/chart.installed $(VENV)/notify.installed
$(VENV)/docs.installed: $(VENV)/flash.installed
$(VENV)/%.installed: requirements/%.txt $(VENV)/base.installed
	@$(call PROGRESS,installing $<) $(PIP) --no-build-isolation --requirement $< $(OR_EXPLAIN)
	@touch $@

# If one of these downloads fails, the tests that need it are skipped.
libraries: $(VENV)/base.installed
	@$(BIN)/python -m tests.rigs.downloads.libraries

images: $(VENV)/base.installed
	@$(BIN)/python -m tests.rigs.downloads.official_images

other-images: images
	@$(BIN)/python -m tests.rigs.downloads.other_images

# As root on Debian, install those of Qt's system libraries that are missing. For other users, or if
# that fails, the viewer says what to install. A package that Debian has renamed provides its old name.
qt: $(VENV)/viewer.installed
	@[ "$$(id -u)" = 0 ] && command -v apt-get >/dev/null || exit 0; \
	missing=$$(dpkg-query --show --showformat '$${db:Status-Status} $${Package} $${Provides}\n' \
		| grep '^installed ' | tr ', ' '\n\n' | grep -vxF -f - host_ui/viewer/debian-packages.txt); \
	[ -z "$$missing" ] \
		|| (set -x; apt-get update -qq && apt-get install -qq --no-install-recommends --no-upgrade $$missing) \
		|| echo "cannot install the viewer's libraries: going on without them" >&2
