import assert from 'node:assert/strict'
import { execFileSync, spawn, type ChildProcess } from 'node:child_process'
import { accessSync, constants, readFileSync, readlinkSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { runProgram } from './daemon.ts'
import { waitFor } from './eventually.ts'

const programs = ['ip', 'nsenter', 'tcpdump']

/** Returns the reason why tests cannot use network namespaces here, or null if they can. */
export function namespacesUnavailable(...extraPrograms: readonly string[]): string | null {
  if (process.getuid?.() !== 0) return 'creating network namespaces needs root'
  for (const program of [...programs, ...extraPrograms]) {
    if (!isOnPath(program)) return `${program} is not on the PATH`
  }
  return null
}

function isOnPath(program: string): boolean {
  return (process.env['PATH'] ?? '').split(delimiter).some((folder) => {
    try {
      accessSync(join(folder, program), constants.X_OK)
      return true
    } catch {
      return false
    }
  })
}

/**
 * Returns a command that runs in the test runner's network namespace. A test has a namespace of its
 * own, in which no package mirror is reachable.
 */
export function inRunnerNetwork(...command: readonly string[]): string[] {
  const runnerNetwork = `/proc/${process.ppid}/ns/net`
  const isShared = readlinkSync(runnerNetwork) === readlinkSync('/proc/self/ns/net')
  return isShared ? [...command] : ['nsenter', `--net=${runnerNetwork}`, ...command]
}

export interface LanHost {
  /** Network namespace. */
  readonly name: string
  /** The command that runs a program in the namespace. */
  readonly prefix: readonly string[]
  /** `prefix` also enters a user namespace. */
  readonly hasUserNamespace?: boolean
}

/**
 * Hosts on one LAN, as network namespaces. The switch is a bridge in a namespace of its own, so the
 * machine's interfaces, firewall and sysctls are untouched, interface names cannot clash, and
 * deleting the namespaces removes everything.
 */
export class Lan implements Disposable {
  readonly hosts: readonly LanHost[]
  readonly wire: LanHost
  readonly #namespaces: string[] = []

  /**
   * @param label - Distinguishes this LAN from others of this process.
   * @param addresses - The addresses of each host, all in one /24.
   */
  constructor(label: string, addresses: readonly (readonly string[])[]) {
    const prefix = `meshd-${process.pid}-${label}`
    try {
      this.wire = this.addNamespace(`${prefix}-wire`)
      ip('-n', this.wire.name, 'link', 'add', 'br0', 'type', 'bridge')
      ip('-n', this.wire.name, 'link', 'set', 'br0', 'up')
      this.hosts = addresses.map((hostAddresses, at) =>
        this.#attachHost(`${prefix}-${at + 1}`, hostAddresses, `port${at + 2}`),
      )
    } catch (error) {
      this[Symbol.dispose]()
      throw error
    }
  }

  /** Deletes the namespaces. The caller must have stopped the processes in them. */
  [Symbol.dispose](): void {
    for (const name of this.#namespaces.splice(0)) ip('netns', 'del', name)
  }

  /** Sets the switch port of a host down or up. The first host has number 1. */
  setPlugged(number: number, isPlugged: boolean): void {
    const port = `port${number + 1}`
    ip('-n', this.wire.name, 'link', 'set', port, isPlugged ? 'up' : 'down')
  }

  /** Drops all frames of a host while its link stays up, so that its kernel reports no error. */
  setSilent(number: number, isSilent: boolean): void {
    const bridge = isSilent ? ['nomaster'] : ['master', 'br0']
    ip('-n', this.wire.name, 'link', 'set', `port${number + 1}`, ...bridge)
  }

  /** Replaces the IPv4 addresses of a host by an IPv6 address, and returns that. The first host has number 1. */
  useOnlyIpv6(number: number): string {
    const { name } = this.hosts[number - 1] as LanHost
    const address = `fd00:60::${number}`
    ip('-n', name, '-4', 'addr', 'flush', 'dev', 'eth0')
    ip('-n', name, 'addr', 'add', `${address}/64`, 'dev', 'eth0', 'nodad')
    return address
  }

  /** Gives a host an empty network stack, as a reboot does, and leaves it unplugged. The first host has number 1. */
  resetHost(number: number, address: string): void {
    const { name } = this.hosts[number - 1] as LanHost
    const port = `port${number + 1}`
    const link = execFileSync('ip', ['-n', name, 'link', 'show', 'eth0'], { encoding: 'utf8' })
    ip('-n', this.wire.name, 'link', 'del', port)
    ip('netns', 'del', name)
    this.#namespaces.splice(this.#namespaces.indexOf(name), 1)

    this.#attachHost(name, [address], port)
    this.setPlugged(number, false)
    ip('-n', name, 'link', 'set', 'eth0', 'address', /ether (\S+)/.exec(link)?.[1] ?? '')
  }

  /** Puts the test's own network namespace on the LAN, so that the hosts reach the test's servers. */
  attachTest(address: string): void {
    const wire = this.wire.name
    ip('link', 'add', 'lan0', 'type', 'veth', 'peer', 'name', 'port1', 'netns', wire)
    ip('-n', wire, 'link', 'set', 'port1', 'master', 'br0', 'up')
    ip('addr', 'add', `${address}/24`, 'dev', 'lan0')
    ip('link', 'set', 'lan0', 'up')
  }

  /** Creates a namespace that is not on the LAN, and is deleted with it. */
  addNamespace(name: string): LanHost {
    ip('netns', 'add', name)
    this.#namespaces.push(name)
    ip('-n', name, 'link', 'set', 'lo', 'up')
    return { name, prefix: ['nsenter', `--net=/var/run/netns/${name}`] }
  }

  #attachHost(name: string, addresses: readonly string[], port: string): LanHost {
    const host = this.addNamespace(name)
    const wire = this.wire.name
    ip('-n', wire, 'link', 'add', port, 'type', 'veth', 'peer', 'name', 'eth0', 'netns', name)
    ip('-n', wire, 'link', 'set', port, 'master', 'br0', 'up')
    for (const address of addresses) ip('-n', name, 'addr', 'add', `${address}/24`, 'dev', 'eth0')
    ip('-n', name, 'link', 'set', 'eth0', 'up')
    return host
  }
}

function ip(...args: string[]): void {
  execFileSync('ip', args, { stdio: ['ignore', 'ignore', 'pipe'], timeout: 10_000 })
}

export interface CaptureOptions {
  readonly host: LanHost
  readonly interface: string
  /** A pcap-filter(7) expression. */
  readonly filter: string
  readonly file: string
}

/** A tcpdump that writes whole packets to a file until it is stopped. */
export class PacketCapture implements AsyncDisposable {
  readonly #options: CaptureOptions
  readonly #child: ChildProcess
  #stderr = ''

  private constructor(options: CaptureOptions, child: ChildProcess) {
    this.#options = options
    this.#child = child
    child.stderr?.on('data', (part: Buffer) => (this.#stderr += part.toString()))
  }

  /** Resolves when tcpdump is capturing. */
  static async start(options: CaptureOptions): Promise<PacketCapture> {
    const { host, file, filter } = options
    const tcpdump = [...host.prefix, 'tcpdump', '-i', options.interface, '-n', '-U', '-Z', 'root']
    // A large buffer, because a capture with dropped packets proves nothing.
    const [program, ...args] = [...tcpdump, '-B', '16384', '-w', file, filter]
    const child = spawn(program, args, { stdio: ['ignore', 'ignore', 'pipe'] })
    const capture = new PacketCapture(options, child)
    await capture.#waitUntilListening()
    return capture
  }

  /**
   * Waits until `text`, and with it every earlier packet, is in the file. The kernel delivers
   * packets in batches.
   */
  waitForPacket(text: string): Promise<void> {
    const isCaptured = (): boolean => readFileSync(this.#options.file).includes(text)
    return waitFor('a packet is captured', isCaptured)
  }

  /** Stops the capture and returns the pcap file. Throws if the kernel dropped packets. */
  async stop(): Promise<Buffer> {
    await this.#kill('SIGINT')
    assert.match(this.#stderr, /^0 packets dropped by kernel/m, 'the capture dropped packets')
    return readFileSync(this.#options.file)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#kill('SIGKILL')
  }

  /** Counts the captured packets that match `filter`. Call it after `stop`. */
  async count(filter: string): Promise<number> {
    const args = ['-r', this.#options.file, '-n', filter]
    const { code, stdout, stderr } = await runProgram('tcpdump', args)
    assert.equal(code, 0, stderr)
    return stdout.split('\n').filter((line) => line !== '').length
  }

  async #kill(signal: NodeJS.Signals): Promise<void> {
    if (this.#child.exitCode !== null || this.#child.signalCode !== null) return
    const exited = new Promise((resolve) => this.#child.once('close', resolve))
    this.#child.kill(signal)
    await exited
  }

  #waitUntilListening(): Promise<void> {
    const timer = setTimeout(() => this.#child.kill('SIGKILL'), 10_000)
    return new Promise((resolve, reject) => {
      this.#child.once('exit', () => reject(new Error(`tcpdump exited: ${this.#stderr}`)))
      this.#child.stderr?.on('data', () => {
        if (!this.#stderr.includes('listening on')) return
        clearTimeout(timer)
        resolve()
      })
    })
  }
}

/** The command that lists all nftables rules and sets, except the records of calls, which expire by themselves. */
export const listRuleset = "nft --stateless list ruleset | sed -E '/set (seen|refused) /,/^\t}/d'"
