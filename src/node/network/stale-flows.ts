import type { Log } from '#mesh/base/log.ts'
import type { RunCommand } from './host-command.ts'
import type { VirtualIp } from './overlay-rules.ts'

/** Beyond this, flows are left to time out. */
const maxQueued = 4096

/** A VIP and the address that its flows are translated to, joined by a space. */
type Translation = string

/**
 * Deletes the conntrack entries that lead from a VIP to a task that is gone. A UDP flow would
 * otherwise stay with that task for as long as the client sends. A TCP client gets a reset from
 * another task instead of a timeout.
 */
export class StaleFlows {
  readonly #run: RunCommand
  readonly #log: Log
  readonly #queue = new Set<Translation>()
  #live: ReadonlySet<Translation> = new Set()
  #isDeleting = false

  constructor(run: RunCommand, log: Log) {
    this.#run = run
    this.#log = log
  }

  /** Call it after the rules for `vips` are in force. The deletion runs in the background. */
  update(vips: readonly VirtualIp[]): void {
    const before = this.#live
    this.#live = new Set(
      vips.flatMap(({ address, backends }) => backends.map((each) => `${address} ${each.address}`)),
    )
    void this.#delete(before.difference(this.#live))
  }

  /** Finds the UDP flows that went stale while no daemon ran or the rules were missing. */
  async sweep(vips: readonly VirtualIp[]): Promise<void> {
    const addresses = new Set(vips.map(({ address }) => address))
    for (const subnet of new Set(vips.map(({ network }) => network.subnet))) {
      const { output } = await this.#run('conntrack', ['-L', '-p', 'udp', '--orig-dst', subnet])
      const flows = parseFlows(output).filter(({ destination }) => addresses.has(destination))
      await this.#delete(flows.map(({ destination, replier }) => `${destination} ${replier}`))
    }
  }

  async #delete(translations: Iterable<Translation>): Promise<void> {
    for (const each of translations) if (this.#queue.size < maxQueued) this.#queue.add(each)
    if (this.#isDeleting) return
    this.#isDeleting = true
    for (const translation of this.#queue) {
      this.#queue.delete(translation)
      if (this.#live.has(translation)) continue
      const [vip = '', backend = ''] = translation.split(' ')
      const args = ['-D', '--orig-dst', vip, '--reply-src', backend]
      const { error } = await this.#run('conntrack', args)
      // conntrack also exits with 1 if nothing matched.
      if (error !== null && !error.includes(' 0 flow entries')) {
        this.#log.warn({ vip, backend, reason: error }, 'cannot delete the flows to a task')
      }
    }
    this.#isDeleting = false
  }
}

/** A conntrack entry of TCP or UDP. */
export interface TrackedFlow {
  readonly client: string
  /** The address that the client sent to. */
  readonly destination: string
  readonly port: number
  /** The destination after NAT. */
  readonly replier: string
}

/** Parses the output of `conntrack -L`. */
export function parseFlows(output: string): TrackedFlow[] {
  const entries = output.matchAll(/src=(\S+) dst=(\S+) sport=\d+ dport=(\d+) .*?src=(\S+)/g)
  return Array.from(entries, ([, client = '', destination = '', port, replier = '']) => ({
    client,
    destination,
    port: Number(port),
    replier,
  }))
}
