// The shell script that installs the Debian package, in `node add` and in a release's `install.sh`.

/** The recommended packages, and what needs each. */
export const featureByPackage: Readonly<Record<string, string>> = {
  restic: 'backups',
  rclone: "node: targets and workers' backups",
  logrotate: 'daily files of the access log',
}

/** Says how to get a recommended package that apt lacks. Only restic and rclone are single programs to download. */
export const unavailableHintOf = (name: string): string =>
  ['restic', 'rclone'].includes(name)
    ? 'install it from its own site into /usr/local/bin'
    : "check apt's sources, and then install it"

/** Returns the shell script that saves a package of `bytes` from gzipped input as `meshd.deb`. */
export const receiveScript = (bytes: number): string =>
  `gzip -d >meshd.deb; [ "$(wc -c <meshd.deb)" = ${bytes} ]`

/**
 * Returns the shell script that installs the `meshd.deb` that `fetchScript` saves. apt writes to a
 * file, so that a lost connection does not end dpkg halfway. The recommended packages are named,
 * because apt would add an engine beside an engine that is no package. A recommended package that
 * apt cannot install is printed as `unavailable`, and costs only its feature.
 */
export const installScript = (fetchScript: string): string => `
dir=$(mktemp -dp /var/tmp); trap 'rm -rf "$dir"' EXIT; chmod 755 "$dir"; cd "$dir"
${fetchScript}
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
add() {
  apt-get -qqy --no-remove -o DPkg::Lock::Timeout=300 -o DPkg::Options::=--force-confold install "$@" >log 2>&1 ||
    { grep -E '^(error|try): ' log || grep -E '^E:|Depends:|No space' log || cat log; exit 1; } >&2
}
missing= unavailable=
if ! command -v meshd; then
  apt-get -qq update >log 2>&1 || true
  command -v dockerd || [ -S /run/docker.sock ] || add docker.io
  for name in ${Object.keys(featureByPackage).join(' ')}; do
    if PATH=$PATH:/usr/local/bin command -v $name; then continue; fi
    if apt-get -qq --simulate --no-remove --no-install-recommends install $name >log 2>&1
    then missing="$missing $name"; else unavailable="$unavailable $name"; fi
  done
fi
add --no-install-recommends ./meshd.deb $missing
echo "unavailable=$unavailable"`
