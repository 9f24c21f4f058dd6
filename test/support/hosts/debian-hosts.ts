// Debian servers that boot a real systemd, with Debian's own Docker Engine, on one LAN without a way out.
// They share this machine's kernel, so they cannot load modules or change settings other than `net.*`.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { runProgram, type ProgramOutput } from '../daemon.ts'
import { eventually } from '../eventually.ts'
import { outputOf } from '../meshctl.ts'
import { inRunnerNetwork, namespacesUnavailable } from '../namespaces.ts'

/** Debian 12 has Engine 20.10 and firewalld 1.3; Debian 13 has Engine 26.1 and firewalld 2.3. */
export type DebianSuite = 'bookworm' | 'trixie' | 'testing'

/** The range of the hosts. The test's own address, 198.18.61.254, is outside it. */
export const hostRange = '198.18.61.0/25'

const timeoutMs = 600_000

/** Returns why no host can boot, or null if one can. */
export const hostsUnavailable = (...programs: readonly string[]): string | null =>
  namespacesUnavailable('mmdebstrap', 'dpkg-deb', 'busybox', ...programs)

/** One host. Its disk outlives a reboot. */
export class DebianHost {
  readonly name: string
  readonly address: string
  readonly #bootArgs: readonly string[]
  #power: { readonly cut: () => void; readonly off: Promise<unknown> } | null = null
  #enter: readonly string[] = []

  constructor(number: number, root: string, lan: { dir: string; share: string }) {
    this.name = `h${number}`
    this.address = `198.18.61.${number}`
    this.#bootArgs = [root, join(lan.dir, this.name), lan.share, String(number)]
  }

  /** Resolves when systemd has started all services. */
  async boot(): Promise<void> {
    // In a session of its own, so that it still cleans up if the test's process group is killed.
    const child = spawn(join(import.meta.dirname, 'boot-host.sh'), this.#bootArgs, {
      stdio: ['pipe', 'pipe', 'inherit'],
      detached: true,
    })
    this.#power = { cut: () => void child.stdin.destroy(), off: once(child, 'exit') }
    const [line] = await once(child.stdout, 'data', { signal: AbortSignal.timeout(60_000) })
    const [pid = '', cgroup = ''] = String(line).trim().split(' ')
    // A script joins the host's cgroup, so that it ends with the host.
    const joinCgroup = `mkdir -p ${cgroup}/shell && echo $$ >${cgroup}/shell/cgroup.procs && exec "$@"`
    this.#enter = ['-c', joinCgroup, 'sh', 'nsenter', '--target', pid, '--all', 'env', '-i']
    const state = 'systemctl is-system-running'
    const isUp = async () => assert.match((await this.attempt(state)).stdout, /running|degraded/)
    await eventually(isUp, timeoutMs, 500)
  }

  /** Runs a bash script as root in `/srv/share`. It stops at its first error. */
  attempt(script: string): Promise<ProgramOutput> {
    const environment = ['HOME=/root', 'PATH=/usr/sbin:/usr/bin', 'DEBIAN_FRONTEND=noninteractive']
    const shell = ['bash', '--norc', '-euo', 'pipefail', '-c', script]
    const args = [...this.#enter, '-C', '/srv/share', ...environment, 'LANG=C.UTF-8', ...shell]
    return runProgram('sh', args, { timeoutMs })
  }

  /** Like `attempt`, but the script must succeed. Returns its trimmed output. */
  async run(script: string): Promise<string> {
    const { code, stdout, stderr } = await this.attempt(script)
    if (code === 0) return stdout.trim()
    const log = await this.attempt('journalctl --unit meshd --lines 20 --output cat')
    return assert.fail(
      `${this.name}: ${script}\nexit code ${code}\n${stdout}${stderr}\n${log.stdout}`,
    )
  }

  /** Repeats a script until it succeeds. */
  poll(script: string): Promise<string> {
    return eventually(() => this.run(script), 120_000, 1000)
  }

  /** Runs the whole shutdown of `systemctl reboot`. `boot` completes the reboot. */
  async shutDown(): Promise<void> {
    await this.attempt('systemctl reboot')
    await this.#power?.off
    await this.cutPower()
  }

  async cutPower(): Promise<void> {
    this.#power?.cut()
    await this.#power?.off
    this.#power = null
  }
}

/** The hosts h1, h2 and so on. Their bridge is in this process's network namespace. */
export class DebianLan implements AsyncDisposable {
  /** A folder for temporary files. */
  readonly dir: string = mkdtempSync(join(tmpdir(), 'meshd-hosts-'))
  /** The folder that is `/srv/share` on every host. */
  readonly share: string = join(this.dir, 'share')
  readonly hosts: DebianHost[] = []

  /** Boots one host for each suite. The first use of a suite downloads it. */
  async boot(suites: readonly DebianSuite[]): Promise<void> {
    const links = await outputOf(runProgram('ip', ['-oneline', 'link', 'show', 'up']), 'ip')
    assert.match(links, /^1: lo:.*\n$/, 'this needs the empty network namespace of the test runner')
    mkdirSync(this.share)
    const bridge = `
      ip link add br0 address 02:00:00:00:00:fe type bridge
      ip address add 198.18.61.254/24 dev br0
      ip link set br0 up
      # A query to this address, the hosts' name server, then fails at once.
      echo 0 >/proc/sys/net/ipv4/icmp_ratemask`
    await outputOf(runProgram('sh', ['-ec', bridge]), bridge)
    for (const suite of suites) {
      const build = inRunnerNetwork(join(import.meta.dirname, 'build-root.sh'), suite)
      const root = await outputOf(runProgram('env', build, { timeoutMs: 1_800_000 }), suite)
      this.hosts.push(new DebianHost(this.hosts.length + 1, root.trim(), this))
    }
    await Promise.all(this.hosts.map((host) => host.boot()))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.hosts.map((host) => host.cutPower()))
    await runProgram('ip', ['link', 'delete', 'br0'])
    await rm(this.dir, { recursive: true })
  }
}
