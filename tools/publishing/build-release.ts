// `npm run release`: adds a version to the folder that a static web server publishes.

import { resolve } from 'node:path'
import { Command } from 'commander'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { allArchitectures, missingPackages } from '../packaging/archives.ts'
import { lacks } from '../packaging/build-tools.ts'
import { packageFormats } from '../packaging/package-set.ts'
import { addRelease } from './published-folder.ts'
import { isPublishable } from './versions.ts'

const program: Command = new Command('npm run release --')
  .description('Add a signed release and its documentation to a folder for a static web server')
  .requiredOption('--url <url>', 'Address at which the folder will be published')
  .requiredOption('--maintainer <name>', 'Maintainer of the packages, as "Name <address>"')
  .requiredOption('--key <fingerprint>', "Key in gpg's keyring that signs the release")
  .requiredOption('--out <dir>', 'The folder, with all earlier releases')
  .option('--version <version>', 'Version of the packages', productVersion)
  .option('--no-compress', 'Do not compress, which is much faster')
  .parse()
const { url, maintainer, key, out, version, compress } = program.opts<
  Record<'url' | 'maintainer' | 'key' | 'out' | 'version', string> & { compress: boolean }
>()

// The address goes into shell scripts without quoting.
if (!/^https?:\/\/[\w.-]+(?::\d+)?(?:\/[\w.~-]+)*\/?$/.test(url)) {
  program.error('error: --url must be a plain address such as https://example.com/meshd')
}
if (!/^[^<>\n]+ <[^<>\s]+@[^<>\s]+>$/.test(maintainer)) {
  program.error('error: --maintainer must have the form "Name <address>"')
}
// A name could match several keys, and the machines would trust them all.
if (!/^[\da-f]{40}$/i.test(key)) {
  program.error('error: --key must be a whole fingerprint\ntry: gpg --list-secret-keys')
}
if (!isPublishable(version)) {
  program.error('error: --version must be such as 1.2.3, or a candidate such as 1.2.0-rc.1')
}

const missing = missingPackages(packageFormats, allArchitectures)
if (lacks('apt-ftparchive')) missing.push('apt-utils')
missing.push(...['gpg', 'gpg-agent', 'gpgv'].filter(lacks))
if (missing.length > 0) {
  program.error(`error: a release needs more packages\ntry: apt install ${missing.join(' ')}`)
}

// The web server must be able to read the files, whatever the user's settings are.
process.umask(0o022)
try {
  await addRelease({
    folder: resolve(out),
    url: url.replace(/\/$/, ''),
    maintainer,
    fingerprint: key,
    version,
    isCompressed: compress,
    report: (step) => void process.stdout.write(`${step}\n`),
  })
} catch (error) {
  program.error(`error: ${errorMessage(error)}`)
}
