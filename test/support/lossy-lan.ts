import assert from 'node:assert/strict'
import { execFileSync, spawn, type ChildProcess } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { waitFor } from './eventually.ts'
import { Lan, type LanHost } from './namespaces.ts'

export interface LinkFault {
  /** The share of the packets between two hosts that is lost. */
  readonly lossPercent: number
  /** Each packet gets a random delay of up to this. */
  readonly jitterMs: number
  /** And this fixed delay. Default: 0. */
  readonly delayMs?: number
}

/**
 * Network namespaces on a LAN that loses and delays packets. Not every kernel has netem, so vde2
 * carries the frames: each host has a switch with a TAP device, connected to a hub by a
 * `wirefilter`.
 */
export class LossyLan implements AsyncDisposable {
  readonly lan: Lan
  readonly #dir = mkdtempSync(join(tmpdir(), 'meshd-wire-'))
  readonly #programs: ChildProcess[] = []

  private constructor(lan: Lan) {
    this.lan = lan
  }

  static async make(
    label: string,
    addresses: readonly string[],
    fault: LinkFault,
  ): Promise<LossyLan> {
    const lan = new LossyLan(
      new Lan(
        label,
        addresses.map(() => []),
      ),
    )
    try {
      await lan.#connectHosts(addresses, fault)
    } catch (error) {
      await lan[Symbol.asyncDispose]()
      throw error
    }
    return lan
  }

  get hosts(): readonly LanHost[] {
    return this.lan.hosts
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#programs.map(killProcess))
    this.lan[Symbol.dispose]()
    rmSync(this.#dir, { recursive: true, force: true })
  }

  async #connectHosts(addresses: readonly string[], fault: LinkFault): Promise<void> {
    const hub = await this.#switch('hub', [])
    // A packet passes two filters: its sender's and its receiver's.
    const loss = String(fault.lossPercent / 2)
    const delay = `${(fault.delayMs ?? 0) / 2 + fault.jitterMs / 4}+${fault.jitterMs / 4}`
    for (const [at, { name, prefix }] of this.hosts.entries()) {
      const hostSwitch = await this.#switch(`host${at}`, prefix, '-tap', 'tap0')
      const set = (...args: string[]): void => void execFileSync('ip', ['-n', name, ...args])
      set('addr', 'add', `${addresses[at]}/24`, 'dev', 'tap0')
      set('link', 'set', 'tap0', 'up')
      this.#run(['wirefilter', '-v', `${hostSwitch}:${hub}`, '-l', loss, '-d', delay])
    }
  }

  async #switch(name: string, prefix: readonly string[], ...extraArgs: string[]): Promise<string> {
    const socketDir = join(this.#dir, name)
    this.#run([...prefix, 'vde_switch', '-s', socketDir, ...extraArgs])
    await waitFor(`switch ${name}`, () => existsSync(join(socketDir, 'ctl')))
    return socketDir
  }

  /** The programs exit when their standard input closes, so none is left if the test is killed. */
  #run([program = '', ...args]: readonly string[]): void {
    const child = spawn(program, args, { stdio: ['pipe', 'ignore', 'inherit'] })
    child.once('error', (error) => assert.fail(`${program}: ${error.message}`))
    this.#programs.push(child)
  }
}

function killProcess(child: ChildProcess): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return Promise.resolve()
  return new Promise((resolve) => {
    child.once('exit', () => resolve())
    child.kill('SIGKILL')
  })
}
