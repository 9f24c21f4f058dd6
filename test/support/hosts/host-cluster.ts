// Sets up meshd and a firewall on Debian hosts, with the commands of the documents.

import { basename } from 'node:path'
import type { ReportedFinding } from '#model/diagnosis/report.ts'
import { packImage, type ImageContents } from '../docker/program-image.ts'
import { waitFor } from '../eventually.ts'
import { OpenLoopLoad, type OpenLoopOptions, type RequestResult } from '../load/open-loop.ts'
import { buildPackages, documentedCommands } from '../package/documents.ts'
import { hostRange, type DebianHost, type DebianLan } from './debian-hosts.ts'

/** Runs a script on all hosts at the same time. */
export const runOnAll = ({ hosts }: DebianLan, script: string): Promise<string[]> =>
  Promise.all(hosts.map((host) => host.run(script)))

/** Builds the package, and installs it and `images` on every host. */
export async function installMeshd(
  lan: DebianLan,
  images: Readonly<Record<string, ImageContents>>,
): Promise<void> {
  await buildPackages(lan.share, '--no-compress')
  const [install] = documentedCommands('docs/install.md', 'The Debian package')
  await runOnAll(lan, `${install} --yes`)
  await importImages(lan, images)
}

/** Imports images, given by their tags, into the engine of every host. */
export async function importImages(
  lan: DebianLan,
  images: Readonly<Record<string, ImageContents>>,
): Promise<void> {
  for (const [tag, contents] of Object.entries(images)) {
    const { archive, flags } = await packImage(lan.share, contents)
    const quoted = flags.map((flag) => `'${flag}'`).join(' ')
    await runOnAll(lan, `docker import ${quoted} ${basename(archive)} ${tag}`)
  }
}

/** Returns a script that installs and starts a firewall. It also opens port 8080. */
export function firewallScript(name: 'ufw' | 'firewalld'): string {
  const rules = documentedCommands('docs/hosts.md', name)
    .join('\n')
    .replaceAll('10.0.0.0/24', hostRange)
    .replace('80,443', '80,443,8080')
    .replace(/^(.*?) --add-service.* http .*$/gm, '$&\n$1 --add-port 8080/tcp')
  return name === 'ufw'
    ? `apt install --yes ufw\n${rules}\nufw --force enable`
    : `apt install --yes firewalld\nsystemctl start firewalld\n${rules}`
}

/** Makes one cluster of all hosts. Those after the first `managers` are workers. */
export async function formCluster({ hosts }: DebianLan, managers = hosts.length): Promise<void> {
  const [first, ...others] = hosts
  if (first === undefined) return
  await first.run(`meshctl swarm init --advertise-addr ${first.address}`)
  for (const host of others) {
    const role = hosts.indexOf(host) < managers ? 'manager' : 'worker'
    const token = await first.run(`meshctl swarm join-token --quiet ${role}`)
    await host.run(`meshctl swarm join --token ${token} ${first.address}:2377`)
  }
}

/** Sends requests before, during and after `action`, and returns those that failed. */
export async function failuresDuring(
  options: OpenLoopOptions,
  action: () => Promise<unknown>,
): Promise<RequestResult[]> {
  const load = new OpenLoopLoad({ timeoutMs: 30_000, ...options })
  const sendMore = (): Promise<void> => {
    const wanted = load.results.length + 10
    return waitFor('more requests are complete', () => load.results.length >= wanted)
  }
  try {
    await sendMore()
    await action()
    await sendMore()
  } finally {
    await load.end()
  }
  console.log(`${load.failed.length} of ${load.sent} requests failed`)
  return load.failed
}

/** Returns what `meshctl doctor` finds, apart from this machine's free disk space. */
export async function findingsOn(host: DebianHost): Promise<ReportedFinding[]> {
  const { stdout } = await host.attempt('meshctl doctor --format json')
  const { Findings } = JSON.parse(stdout) as { Findings: ReportedFinding[] }
  return Findings.filter(({ Check }) => Check !== 'disk')
}
