# Sourced by the scripts that take programs from another Debian suite than the system's.

# Prints the address of the system's Debian mirror, or nothing.
mirror() {
  # shellcheck disable=SC1091,SC2016
  (. /etc/os-release && apt-get indextargets --no-release-info \
    --format '$(REPO_URI)' "Release: $VERSION_CODENAME" | sed -n 1p)
}

not_in_suite=2

# download SUITE DIRECTORY PACKAGE…: uses the system's mirror, with apt state of its own.
# $architecture chooses another one than the system's.
# Returns $not_in_suite if the suite's index lacks a package, and 1 after any other failure.
download() {
  local mirror apt
  mirror=$(mirror)
  [ -n "$mirror" ] || { echo 'apt has no Debian mirror configured' >&2; return 1; }
  mkdir -p "$2/lists/partial"
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $1 main" >"$2/sources.list"
  apt=(apt-get -qq -o "Dir::Etc::SourceList=$2/sources.list" -o Dir::Etc::SourceParts=-
    -o "Dir::State::Lists=$2/lists" -o Dir::State::status=/dev/null -o "Dir::Cache=$2"
    -o Acquire::Languages=none -o Acquire::Retries=3 -o "APT::Sandbox::User=$(id -un)")
  [ -z "${architecture:-}" ] || apt+=(-o "APT::Architecture=$architecture" -o "APT::Architectures=$architecture")

  "${apt[@]}" update --error-on=any >&2 || return 1
  "${apt[@]}" download --print-uris "${@:3}" >/dev/null || return "$not_in_suite"
  (cd "$2" && "${apt[@]}" download "${@:3}" >&2) || return 1
}
