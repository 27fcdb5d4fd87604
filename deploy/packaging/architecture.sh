# shellcheck shell=bash
# Functions that let the packaging scripts handle binaries of another architecture. Architectures have Debian's names.

architecture_of() { # BINARY
  # The ELF header's e_machine field.
  case $(od -An -j18 -N2 -tu2 --endian=little "$1" | tr -d ' ') in
  62) echo amd64 ;;
  183) echo arm64 ;;
  *)
    echo "$1 is not a Linux binary for amd64 or arm64" >&2
    return 1
    ;;
  esac
}

is_native() { # ARCHITECTURE
  [ "$1" = "$(architecture_of "$BASH")" ]
}

# Prints the name that GCC, QEMU and Rust use.
cpu_of() { # ARCHITECTURE
  case $1 in
  amd64) echo x86_64 ;;
  arm64) echo aarch64 ;;
  esac
}

# Prints the name of a program from GCC or binutils, such as aarch64-linux-gnu-strip.
tool_for() { # ARCHITECTURE TOOL
  if is_native "$1"; then echo "$2"; else echo "$(cpu_of "$1")-linux-gnu-$2"; fi
}

# Runs a binary, under QEMU if necessary. QEMU loads shared libraries from the directory $QEMU_LD_PREFIX.
run_binary() { # BINARY ARGUMENT...
  local architecture
  architecture=$(architecture_of "$1") || return
  if is_native "$architecture"; then
    "$@"
  else
    "qemu-$(cpu_of "$architecture")" -L "${QEMU_LD_PREFIX:?set it to the libraries for $architecture}" "$@"
  fi
}
