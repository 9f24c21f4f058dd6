// Publishes releases to the Debian hosts as a maintainer does, and prepares a host for their client.

import { spawn } from 'node:child_process'
import { cpSync, realpathSync } from 'node:fs'
import { join, relative } from 'node:path'
import which from 'which'
import { productRoot } from '#platform/runtime/paths.ts'
import { runProgram, type ProgramOutput } from '../daemon.ts'
import { inRunnerNetwork } from '../namespaces.ts'
import { documentedCommands } from '../package/documents.ts'
import { oldestNode, unpackNode } from '../package/stock-node.ts'
import type { DebianHost, DebianLan } from './debian-hosts.ts'

const server = '198.18.61.254:8000'
export const releaseUrl: string = `http://${server}/meshd`
export const maintainer = 'A Test <test@example.com>'

interface Publication {
  readonly version: string
  readonly fingerprint: string
  /** Default: `releaseUrl`. */
  readonly url?: string
  /** The checkout whose code and tools make the release. Default: this tree. */
  readonly checkout?: string
}

/** Returns the folder that `serveReleases` serves at `releaseUrl`. */
export const publishedFolderOf = (lan: DebianLan): string => join(lan.dir, 'www/meshd')

/** Starts the web server. The hosts must have booted, and the folder must have a release. */
export const serveReleases = (lan: DebianLan): Disposable =>
  spawn('busybox', ['httpd', '-f', '-p', server, '-h', join(lan.dir, 'www')])

/** Runs a script with the keyring in `gpgHome`, and with access to npm's registry. */
export function runAsPublisher(gpgHome: string, script: string): Promise<ProgramOutput> {
  const options = { env: { GNUPGHOME: gpgHome }, timeoutMs: 1_200_000 }
  return runProgram('env', inRunnerNetwork('sh', '-ec', script), options)
}

/** Returns the script that adds a release to the published folder. */
export function publishScript(lan: DebianLan, publication: Publication): string {
  const { version, fingerprint, url = releaseUrl, checkout = productRoot } = publication
  return `npm run --silent --prefix ${checkout} release -- --no-compress --version ${version} \
    --url ${url} --maintainer '${maintainer}' --key ${fingerprint} --out ${publishedFolderOf(lan)}`
}

/** Returns the commands of a document's section as the published site shows them. */
export const publishedCommands = (path: string, heading: string, version: string): string =>
  documentedCommands(path, heading, version).join('\n').replaceAll('RELEASE_URL', releaseUrl)

/** Gives a host a stock Node, npm, and the SSH key that `createWorkstation` has made. */
export async function setUpLaptop(lan: DebianLan, laptop: DebianHost): Promise<void> {
  const node = relative(lan.share, await unpackNode(oldestNode, lan.share))
  const npm = join(realpathSync(which.sync('npm')), '../..')
  cpSync(npm, join(lan.share, 'npm'), { recursive: true })
  await laptop.run(`apt-get install -y libatomic1
    cp ${node}/node /usr/bin/; ln -s $PWD/npm/bin/npm-cli.js /usr/bin/npm
    npm config set offline=true
    install -D -m 600 key ~/.ssh/id_ed25519; cp ssh_config ~/.ssh/config`)
}
