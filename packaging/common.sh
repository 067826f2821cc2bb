# The settings and functions that the scripts of this folder share.
cd "$(dirname "$0")/.." || exit
umask 022
unset RUSTFLAGS # it would drop the settings of .cargo/config.toml

# The same commit gives the same bytes only with the same tools. Zig contains a C compiler and C libraries for both
# architectures.
rust=1.95.0 zig=ziglang==0.17.1 zigbuild=cargo-zigbuild==0.24.1 nfpm=github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.46.3

declare -A processors=([amd64]=x86_64 [arm64]=aarch64)
version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
work=$target/packaging
# In a shared folder, these builds and the usual ones would replace each other's build scripts and macros.
compiled=$work/cargo
# See `packaging/train`.
# shellcheck disable=SC2034 # the scripts use it
trained=packaging/profiles/$version.xz

# Files in the packages get the time of the commit.
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct 2>/dev/null || date +%s)
export SOURCE_DATE_EPOCH

fail() { echo "$0: $1" >&2; exit 1; }
step() { printf '== %(%T)T %s\n' -1 "$1"; }
usage() { sed -n '2,/^set/{/^#/s/^# \{0,1\}//p}' "packaging/${0##*/}"; exit "$1"; }

need() { # need PROGRAM..
  local program
  for program; do command -v "$program" >/dev/null || fail "$program is missing: see $0 --help"; done
}

use_pinned_compilers() {
  local tools=$target/tools/zig
  need rustup
  rustup run $rust rustc --version >/dev/null 2>&1 || rustup toolchain install --profile minimal $rust
  if [ ! -e "$tools/$zig-$zigbuild" ]; then
    step "installing $zig and $zigbuild into $tools"
    python3 -m venv "$tools" || fail "Python cannot create an environment: apt-get install python3-venv"
    "$tools/bin/pip" install --quiet $zig $zigbuild || fail "pip cannot install Zig, see above"
    touch "$tools/$zig-$zigbuild"
  fi
  export RUSTUP_TOOLCHAIN=$rust PATH=$tools/bin:$PATH
  ZIG_FOLDER=$(echo "$tools"/lib/python*/site-packages/ziglang)
  export ZIG_FOLDER
}

# Builds programs that contain no path of this machine. The target may end with a version of glibc.
compile() { # compile TARGET PROFILE OPTION..
  local triple=${1%%.*} crates=${CARGO_HOME:-$HOME/.cargo}/registry/src flags='"-Clink-arg=-Wl,--build-id=sha1"' pair folder
  # Without the component rust-src, the standard library has this last name anyway.
  local pairs=("$PWD=." "$target=target" "$(rustc --print sysroot)/lib/rustlib/src/rust=/rustc/$(rustc -vV | sed -n 's/^commit-hash: //p')")
  rustup target list --installed | grep -x "$triple" >/dev/null || rustup target add "$triple" ||
    fail "rustup cannot install Rust's standard library for $triple, see above"
  cargo fetch --quiet --locked
  # The name of a registry's folder depends on the mirror.
  for folder in "$crates"/*; do pairs+=("$folder=crates"); done
  for pair in "${pairs[@]}"; do flags+=",\"--remap-path-prefix=$pair\""; done
  CFLAGS="-g0 ${pairs[*]/#/-ffile-prefix-map=}" QUORATE_PACKAGED=1 QUORATE_COMMIT=$(packaging/commit) \
    cargo zigbuild --locked --target "$1" --profile "$2" --target-dir "$compiled" \
    --config "target.$triple.rustflags=[$flags]" "${@:3}" ||
    fail "the build for $triple has failed, see above"
}

compile_program() { # compile_program TARGET PROFILE [FLAG OF THE COMPILER..]
  local flag further=
  for flag in "${@:3}"; do further+="\"$flag\","; done
  # Otherwise Cargo strips a profile without debug information by itself.
  compile "$1" "$2" --package node --config "profile.$2.strip=false" --config "target.$1.rustflags=[$further]"
}

# Has no entry for the folder itself: tar would give its mode to the directory in which root unpacks the archive.
archive() { # archive FOLDER ARCHIVE [TAR OPTION..]
  find "$1" -mindepth 1 -printf '%P\n' | LC_ALL=C sort |
    tar -C "$1" --format=gnu --owner=0 --group=0 --numeric-owner --mode=u+w,go=u-w --mtime="@$SOURCE_DATE_EPOCH" \
      -cf "$2" "${@:3}" --no-recursion --files-from -
}

write_checksums() { # write_checksums FOLDER
  (cd "$1" && find . -maxdepth 1 -type f \( -name 'quorate*' -o -name NOTES.md \) -printf '%P\n' | LC_ALL=C sort | xargs sha256sum >SHA256SUMS)
}
