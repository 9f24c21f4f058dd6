// How a machine gets a published release from its APT repository. `tools/publishing` builds that repository.
import type { ReleaseSource } from '#platform/runtime/paths.ts'

/** Returns a version as dpkg needs it, where a tilde sorts before the release (deb-version(7)). */
export const debianVersionOf = (version: string): string => version.replace('-', '~')

/** Returns the suite of a version, such as `1.1`. Each minor release has its own, so that apt cannot skip any. */
export const suiteOf = (version: string): string => version.split('.', 2).join('.')

/** Returns the entry of sources.list(5) for a version's suite, which trusts only the key at `keyPath`. */
export const aptSourceOf = (url: string, version: string, keyPath: string): string => `Types: deb
URIs: ${url}
Suites: ${suiteOf(version)}
Components: main
Signed-By: ${keyPath}
`

/** The exit code of `downloadScript` if apt cannot get the package, or refuses it (EX_UNAVAILABLE). */
export const downloadFailure = 69

/** Returns the remedy for a failure of `downloadScript`, by the messages of apt. */
export function downloadHintOf(messages: string): string {
  if (/No system certificates|certificate verif/i.test(messages)) {
    return 'install the package ca-certificates on the machine; then repeat this command'
  }
  if (/GPG error|OpenPGP|not signed|Hash Sum mismatch|unexpected size/.test(messages)) {
    return 'a signature or a checksum is wrong, so install nothing from there until its maintainer has corrected it'
  }
  return 'if the machine cannot reach that address, add --package FILE'
}

/**
 * Returns a script for `sh -e` that downloads a version as `meshd.deb` into the current folder, which
 * all users must be able to read. apt checks the index against the key, and the package against the
 * index. Its lists stay in that folder, so a refusal leaves the machine unchanged.
 */
export const downloadScript = ({ url, key }: ReleaseSource, version: string): string => `
cat >meshd.asc <<'KEY'
${key.trim()}
KEY
cat >meshd.sources <<SOURCE
${aptSourceOf(url, version, '$PWD/meshd.asc')}SOURCE
mkdir lists; chmod a+rX meshd.asc lists
from_release() {
  LC_ALL=C apt-get -qq -o Dir::Etc::SourceList=/dev/null -o Dir::Etc::SourceParts="$PWD" -o Dir::State::Lists="$PWD/lists" \\
    -o Dir::Cache="$PWD" -o Acquire::AllowInsecureRepositories=false -o APT::Get::AllowUnauthenticated=false "$@" >log 2>&1 ||
    { grep -E '^E:|^W: .*(GPG|PGP|ertificate)' log || cat log; exit ${downloadFailure}; } >&2
}
from_release -o APT::Update::Error-Mode=any update
from_release download meshd=${debianVersionOf(version)}
mv meshd_*.deb meshd.deb`
