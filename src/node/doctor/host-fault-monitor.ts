// Looks for the doctor's findings that a change of the host causes, so that they are also notified.
import { readFile } from 'node:fs/promises'
import type { Clock } from '#mesh/base/clock.ts'
import { needsRestart, type ProcessObservation } from '#model/diagnosis/observations.ts'
import { hostFaults, type HostFault } from '#model/observed.ts'
import { legacyFilterChecksum } from '#platform/kernel/legacy-iptables.ts'
import { withDeadline } from '#platform/runtime/deadline.ts'
import { hostEvents, HostWatch, type HostEvents } from '#platform/runtime/host-watch.ts'
import { SerialLoop } from '#platform/runtime/serial-loop.ts'
import type { DockerClient } from '../containers/docker/docker-client.ts'
import type { DockerdSettingsReader } from '../containers/dockerd-settings.ts'
import { hasLostRules } from './engine-rules.ts'

export interface HostFaultMonitorDeps {
  readonly clock: Clock
  readonly processes: () => Promise<readonly ProcessObservation[]>
  /** The engine's API client and the reader of its settings. Null with the `process` runtime. */
  readonly engine: { readonly docker: DockerClient; readonly dockerd: DockerdSettingsReader } | null
  /** Whether containers of this node are on overlay networks. */
  readonly needsForwarding: () => boolean
  /** Receives the result of every check. */
  readonly onFaults: (faults: readonly HostFault[]) => void
}

/** The least time between two checks that events cause. */
const minPeriodMs = 30_000
const engineTimeoutMs = 10_000

/**
 * Checks the host now, after each change of nftables, and every five minutes. Without a change of the
 * firewall it only reads `/proc`: it starts no program, and asks the engine nothing.
 */
export function monitorHostFaults(deps: HostFaultMonitorDeps): Disposable {
  const { clock, engine } = deps
  let areRulesLost = false
  let hasFirewallChanged = true
  let legacyChecksum: number | null = null

  const checkRules = async (): Promise<void> => {
    const checksum = engine && legacyFilterChecksum()
    const isDue = hasFirewallChanged || areRulesLost || checksum !== legacyChecksum
    if (engine === null || !isDue) return
    hasFirewallChanged = false
    legacyChecksum = checksum
    try {
      areRulesLost = (await findLostRules(engine, clock)) ?? areRulesLost
    } catch {
      // The agent reports an engine that does not respond.
      hasFirewallChanged = true
    }
  }

  const checks = new SerialLoop(clock, 0, async () => {
    await checkRules()
    const forwarding = await readFile('/proc/sys/net/ipv4/ip_forward', 'latin1').catch(() => '')
    const has: Readonly<Record<HostFault, boolean>> = {
      'replaced-files': (await deps.processes()).some(needsRestart),
      'rules-flushed': areRulesLost,
      'forwarding-off': engine !== null && forwarding.trim() === '0' && deps.needsForwarding(),
    }
    deps.onFaults(hostFaults.filter((fault) => has[fault]))
  })

  const events: HostEvents = (listener) => {
    if (engine === null) return new DisposableStack()
    return hostEvents('nftables')({
      onEvent(isChange) {
        hasFirewallChanged ||= isChange
        listener.onEvent(isChange)
      },
      onLost() {
        hasFirewallChanged = true
        listener.onLost()
      },
    })
  }

  const watch = new HostWatch(clock, events, minPeriodMs, () => void checks.run())
  void checks.run()
  return watch
}

async function findLostRules(
  { docker: client, dockerd }: NonNullable<HostFaultMonitorDeps['engine']>,
  clock: Clock,
): Promise<boolean | null> {
  if ((await dockerd.read())?.hasFirewallRules !== true) return false
  return withDeadline(clock, engineTimeoutMs, async (abortSignal) => {
    const engine = {
      version: (await client.api(abortSignal)).engineVersion,
      networks: () => client.docker.listNetworks({ abortSignal }),
      containers: () => client.docker.listContainers({ abortSignal }),
    }
    return hasLostRules(engine, clock)
  })
}
