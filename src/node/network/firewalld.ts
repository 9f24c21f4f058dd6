// Keeps this node's bridges open in firewalld, which rejects what comes from an interface without a
// zone. The engine puts its bridges into the zone `docker`, but only if firewalld ran when the engine
// started, and Engine 20.10 leaves out those of internal networks.
//
// The Debian package has a permanent zone for `mb-+`. This file covers the time until firewalld loads
// that, other installations, and the task bridge. It changes only the runtime configuration.
import { access, readlink } from 'node:fs/promises'
import * as z from 'zod'
import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { parseJsonObject } from '#mesh/base/json.ts'
import type { DriverDeps, Log } from '#mesh/base/log.ts'
import { bridgeNameOf, replyBridgeNameOf } from '../containers/docker/container-state.ts'
import type { EngineNetwork } from '../containers/engine-networks.ts'
import type { CommandResult, RunCommand } from './host-command.ts'

const service = 'org.fedoraproject.FirewallD1'
const names = z.array(z.string())
const zonesSchema = z.record(
  z.string(),
  z.object({ interfaces: names.default([]), sources: names.default([]) }),
)

/** By zone, the interfaces and source ranges that are bound to it. */
export type ActiveZones = Readonly<z.infer<typeof zonesSchema>>

/**
 * The iptables arguments that create the chains which Engine 20.10 to 29 create only when they
 * start.
 */
const engineChains = [
  '-t nat -N DOCKER',
  ...[
    '',
    '-ISOLATION-STAGE-1',
    '-ISOLATION-STAGE-2',
    '-FORWARD',
    '-BRIDGE',
    '-CT',
    '-INTERNAL',
  ].map((suffix) => `-N DOCKER${suffix}`),
]

/**
 * The iptables chain that stands in for the engine's rules which exempt overlay bridges from its
 * policy `FORWARD DROP`. It is last in FORWARD, and opens no way to the engine's other bridges.
 * `ip mesh` isolates the overlays.
 */
const forwardChain = 'MESHD-FORWARD'
const forwardRules = [
  '-o mb-+ -j ACCEPT',
  '-o docker0 -j RETURN',
  '-o br-+ -j RETURN',
  '-i mb-+ -j ACCEPT',
]

/** The time for an engine that knows of firewalld to restore its rules after a reload. */
const engineReloadMs = 7000

/**
 * Returns the entry by which meshd binds a device to a firewalld zone; `+` is a wildcard. With the
 * device's own name, the engine could not add it to another zone later, and would fail with
 * ZONE_CONFLICT.
 */
export const zoneEntryOf = (device: string): string => `${device.slice(0, 14)}+`
const isOwnEntry = (entry: string): boolean => /^(?:mb|br)-[0-9a-z]{11}\+$/.test(entry)

/** Returns the zone of a device and the entry that binds it, or null. Its own name has priority. */
export function findBinding(
  zones: ActiveZones,
  device: string,
): { zone: string; entry: string } | null {
  const all = bindingsOf(zones)
  const isPrefix = (entry: string): boolean =>
    entry.endsWith('+') && device.startsWith(entry.slice(0, -1))
  return (
    all.find(({ entry }) => entry === device) ?? all.find(({ entry }) => isPrefix(entry)) ?? null
  )
}

const bindingsOf = (zones: ActiveZones): { zone: string; entry: string }[] =>
  Object.entries(zones).flatMap(([zone, { interfaces }]) =>
    interfaces.map((entry) => ({ zone, entry })),
  )

/** Plans which of `devices` to bind, and which entries to remove. A device that has a zone stays. */
export function planZoneEntries(
  zones: ActiveZones,
  devices: readonly string[],
): { unbound: string[]; stale: { zone: string; entry: string }[] } {
  const wanted = new Set(devices.map(zoneEntryOf))
  return {
    unbound: devices.filter((device) => findBinding(zones, device) === null),
    stale: bindingsOf(zones).filter(({ entry }) => isOwnEntry(entry) && !wanted.has(entry)),
  }
}

/**
 * Calls a D-Bus method of firewalld whose arguments are strings. It does not start a firewalld that
 * is stopped.
 */
export async function callFirewalld(
  run: RunCommand,
  method: string,
  ...args: string[]
): Promise<{ result: unknown; error: string | null }> {
  const [name = '', ...group] = method.split('.').reverse()
  const flags = ['--json=short', '--auto-start=no', '--timeout=3']
  const target = [service, `/${service.replaceAll('.', '/')}`, [service, ...group].join('.'), name]
  const values = args.length === 0 ? [] : ['s'.repeat(args.length), ...args]
  const { output, error } = await run('busctl', [...flags, 'call', ...target, ...values])
  const data = parseJsonObject(output)?.['data']
  return { result: Array.isArray(data) ? data[0] : undefined, error }
}

/**
 * Reads firewalld's active zones. Returns null unless firewalld runs, and does so for this
 * process's network namespace.
 */
export async function readActiveZones(run: RunCommand): Promise<ActiveZones | null> {
  try {
    await access('/run/firewalld')
    if ((await readlink('/proc/1/ns/net')) !== (await readlink('/proc/self/ns/net'))) return null
  } catch {
    return null
  }
  const { result } = await callFirewalld(run, 'zone.getActiveZones')
  return zonesSchema.safeParse(result).data ?? null
}

/**
 * Keeps the bridges of one node in a firewalld zone that lets their traffic pass. Calls must not
 * overlap.
 */
export class FirewalldBridges {
  readonly #self: NodeId
  readonly #run: RunCommand
  readonly #log: Log
  readonly #clock: Clock
  #chainsMissingSinceMs: number | null = null
  #lastError: string | null = null
  #isPending = false

  constructor({ self, run, log, clock }: DriverDeps & { self: NodeId; run: RunCommand }) {
    this.#self = self
    this.#run = async (...command) => {
      const result = await run(...command)
      // firewalld does not respond while it loads its rules.
      this.#isPending ||= /timed out|xtables lock/.test(result.error ?? '')
      return result
    }
    this.#log = log
    this.#clock = clock
  }

  /** Whether the last `sync` has left something to do that no event will announce. */
  get isPending(): boolean {
    return this.#isPending
  }

  /**
   * Binds this node's bridges that have no zone, removes stale entries, and restores the engine's
   * chains if firewalld has deleted them.
   *
   * @param networks - All networks of the engine; none if the node leaves.
   */
  async sync(networks: readonly EngineNetwork[]): Promise<void> {
    this.#isPending = false
    const zones = await readActiveZones(this.#run)
    if (zones === null) return
    if (networks.length === 0) await this.#removeForwardChain()

    const ownNames = [bridgeNameOf, replyBridgeNameOf].map((nameOf) => nameOf({ node: this.#self }))
    const taskBridges = networks.filter(({ name }) => ownNames.includes(name))
    const own = networks.filter(
      (each) => each.overlay?.node === this.#self || taskBridges.includes(each),
    )
    const { unbound, stale } = planZoneEntries(
      zones,
      own.flatMap(({ device }) => device ?? []),
    )
    for (const { zone, entry } of stale) await this.#change('removeInterface', zone, entry)

    const defaultBridge = networks.find(({ name }) => name === 'bridge')?.device ?? null
    const isEngineUnaware = defaultBridge !== null && findBinding(zones, defaultBridge) === null
    if (!isEngineUnaware) this.#chainsMissingSinceMs = null
    if (unbound.length === 0 && !isEngineUnaware) return

    const { result } = await callFirewalld(this.#run, 'zone.getZones')
    const hasDockerZone = names.safeParse(result).data?.includes('docker') === true
    for (const device of unbound) {
      const isTaskBridge = taskBridges.some((each) => each.device === device)
      if (isTaskBridge && !(await this.#hasEngineRules(device))) continue
      await this.#change('addInterface', hasDockerZone ? 'docker' : 'trusted', zoneEntryOf(device))
    }
    if (isEngineUnaware) await this.#restoreEngineChains(hasDockerZone)
  }

  async #change(method: string, zone: string, entry: string): Promise<void> {
    const { error } = await callFirewalld(this.#run, `zone.${method}`, zone, entry)
    if (error === null) this.#log.info({ method, zone, entry }, 'changed a zone of firewalld')
    else if (this.#lastError === null) {
      this.#log.warn({ method, zone, entry, reason: error }, 'cannot change a zone of firewalld')
    }
    this.#lastError = error
    this.#isPending ||= error !== null
  }

  /**
   * Whether the engine's iptables rule that isolates the containers on a task bridge exists.
   * Without it, only firewalld keeps them apart.
   */
  async #hasEngineRules(device: string): Promise<boolean> {
    const rulesOf = async (chain: string): Promise<string> =>
      (await this.#iptables(`-S ${chain}`)).output
    const forward = await rulesOf('FORWARD')
    const rules = forward.includes('-j DOCKER-FORWARD') ? await rulesOf('DOCKER-FORWARD') : forward
    return rules.includes(`-i ${device} -o ${device} -j DROP`)
  }

  /**
   * Creates the engine's iptables chains again if they are missing. firewalld 1.x deletes all
   * iptables rules and chains when it starts or reloads, but keeps the policies. An engine that
   * started before it does not notice. Its bridges then forward nothing, and it creates no new one,
   * for which empty chains are enough.
   *
   * @param mayBeAware - Whether the engine may be about to create them itself, as after a reload.
   */
  async #restoreEngineChains(mayBeAware: boolean): Promise<void> {
    const { output, error } = await this.#iptables('-t nat -S')
    const isMissing = error === null && !output.includes('-N DOCKER\n')
    const nowMs = this.#clock.monotonicMs()
    this.#chainsMissingSinceMs = isMissing ? (this.#chainsMissingSinceMs ?? nowMs) : null
    if (this.#chainsMissingSinceMs === null) return
    this.#isPending = true
    if (mayBeAware && nowMs - this.#chainsMissingSinceMs < engineReloadMs) return

    await this.#removeForwardChain()
    for (const command of [
      ...engineChains,
      `-N ${forwardChain}`,
      ...forwardRules.map((rule) => `-A ${forwardChain} ${rule}`),
      `-A FORWARD -j ${forwardChain}`,
    ]) {
      await this.#iptables(command)
    }
    this.#log.warn(
      { run: 'systemctl restart docker' },
      "the engine's iptables rules are missing, as after a start of firewalld; overlay networks work, but its other networks need a restart of the engine",
    )
  }

  async #removeForwardChain(): Promise<void> {
    for (const flags of ['-D FORWARD -j', '-F', '-X']) {
      await this.#iptables(`${flags} ${forwardChain}`)
    }
  }

  #iptables(command: string): Promise<CommandResult> {
    return this.#run('iptables', ['-w', '1', ...command.split(' ')])
  }
}
