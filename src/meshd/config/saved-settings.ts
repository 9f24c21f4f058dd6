// Saves the settings of `meshd up` in the data directory, so that a restart needs no flags, and
// warns about flags that a restart ignores or changes.

import { resolve } from 'node:path'
import type { Disk } from '#mesh/base/disk.ts'
import { isLoopbackIp } from '#mesh/base/ip-address.ts'
import type { Log } from '#mesh/base/log.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { decodeJson, encodeJson, isRefused } from '#mesh/wire/frames.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { portsBesideSwarm } from './choose-runtime.ts'
import { flagName, settingNames, type Config } from './config.ts'
import * as z from 'zod'

const path = 'settings.json'

/**
 * The settings that apply to one start only. Every other setting is saved, and is the default of
 * later starts.
 */
const unsavedNames: ReadonlySet<string> = new Set([
  'config',
  'dataDir',
  'join',
  'forceNewCluster',
  'resetSettings',
  'autolock',
  'availability',
  'logFormat',
  'logLevel',
])

const savedSettings = z.object({
  /** The values as they were typed, by camelCase name. */
  flags: z.record(z.string(), z.unknown()),
  /** An address that this machine once had. It is advertised whenever the machine has it. */
  preferredAddress: z.string().nullable(),
  /** The node's id. It identifies the node's containers while autolock hides its identity. */
  nodeId: z.string().optional(),
  /**
   * Values that the last start used but that are not inherited. They are kept to warn of changes.
   */
  last: z.object({ name: z.string(), logFormat: z.string(), logLevel: z.string() }),
})

/** The content of `settings.json`. */
export type SavedSettings = z.infer<typeof savedSettings>

/** The settings of the current start, with the choices that were derived from them. */
export interface Startup {
  readonly config: Config
  /** The settings of the previous start, or null if there was none. */
  readonly saved: SavedSettings | null
  readonly nodeId?: string
  readonly name: string
  readonly runtime: 'docker' | 'process'
  /** The advertise address. */
  readonly address: string
  /** Whether the machine has that address; behind NAT it does not. */
  readonly isLocalAddress: boolean
}

/**
 * Reads the settings of the previous start. Settings of a newer version are left out.
 *
 * @returns Null if there are none, or if the directory is unreadable. `lockDataDir` reports that.
 * @throws MeshError `storage/corrupt`
 */
export async function loadSettings(disk: Disk): Promise<SavedSettings | null> {
  const bytes = await disk.read(path).catch(() => null)
  if (bytes === null) return null
  const saved = decodeJson(savedSettings, bytes)
  if (!isRefused(saved)) return { ...saved, flags: migrate(pickSavable(saved.flags)) }
  const hint = `delete ${path} from the data directory, and start with all of this node's flags`
  throw new MeshError({ code: 'storage/corrupt', path, what: saved.refused, hint })
}

/** Renames the engine that meshd 1.1 and 1.2 may have saved as `node`. */
const migrate = (flags: SavedSettings['flags']): SavedSettings['flags'] =>
  flags['ingressEngine'] === 'node' ? { ...flags, ingressEngine: 'epoll' } : flags

/** Writes the settings if they changed. A failure is logged: a full disk must not stop a start. */
export async function saveSettings(disk: Disk, startup: Startup, log: Log): Promise<void> {
  const settings = settingsToSave(startup)
  if (jsonEqual(settings, startup.saved)) return
  await writeSettings(disk, settings).catch((error: unknown) =>
    log.warn({ err: error }, 'cannot save the settings'),
  )
}

/** The settings that `swarm init` and `swarm join` choose anew. */
const addressNames = new Set(
  'listenAddr port advertiseAddr advertisePort dataPathAddr dataPathPort'.split(' '),
)

/** Returns those saved flags of a node that `saveStandbySettings` forgets. */
export const addressFlagsOf = (saved: SavedSettings | null): SavedSettings['flags'] =>
  Object.fromEntries(Object.entries(saved?.flags ?? {}).filter(([name]) => addressNames.has(name)))

/** Forgets the addresses of a node that leaves its cluster, and makes later starts wait for one. */
export async function saveStandbySettings(disk: Disk): Promise<void> {
  const saved = await loadSettings(disk)
  const kept = Object.entries(saved?.flags ?? {})
    .filter(([name]) => !addressNames.has(name))
    .filter(([name, value]) => name !== 'gossipPort' || value !== portsBesideSwarm.gossipPort)
  const flags = { ...Object.fromEntries(kept), standby: true }
  const last = saved?.last ?? { name: '', logFormat: '', logLevel: '' }
  await writeSettings(disk, { flags, preferredAddress: null, last })
}

const writeSettings = (disk: Disk, settings: SavedSettings): Promise<void> =>
  disk.replace(path, encodeJson(settings))

const pickSavable = (flags: Readonly<Record<string, unknown>>): Record<string, unknown> =>
  Object.fromEntries(
    Object.entries(flags).filter(
      ([name]) => settingNames.includes(name) && !unsavedNames.has(name),
    ),
  )

function settingsToSave(startup: Startup): SavedSettings {
  const { config, saved, name, runtime, address, isLocalAddress } = startup
  const { advertiseAddr, ...flags } = pickSavable({
    ...config.inherited,
    ...config.explicit,
    runtime,
  })
  for (const key of ['socket', 'dockerSocket', 'secretsDir']) {
    if (typeof flags[key] === 'string') flags[key] = resolve(flags[key])
  }
  const previous = saved?.preferredAddress ?? null
  // An address of the machine is only preferred, so that the node follows when it is renumbered.
  const isMachineAddress = isLocalAddress || address === previous
  const isPreferred =
    isMachineAddress &&
    (config.advertiseAddr !== null || previous === null || isLoopbackIp(previous))
  return {
    flags: { ...flags, ...(advertiseAddr !== undefined && !isMachineAddress && { advertiseAddr }) },
    preferredAddress: isPreferred ? address : previous,
    ...(startup.nodeId !== undefined && { nodeId: startup.nodeId }),
    last: { name, logFormat: config.logFormat, logLevel: config.logLevel },
  }
}

/** The state in which the node was found at start. */
export interface StartState {
  /** The node was already a member of a cluster. */
  readonly isResumed: boolean
  /** Its keys were locked on disk. */
  readonly wasLocked: boolean
  /** The ingress process of the previous daemon is still in use. */
  readonly hasAdoptedIngress: boolean
  /** The machine has the address of `--publish-addr`, or that is the wildcard. */
  readonly hasPublishAddr: boolean
}

/** Returns warnings about the flags of this start that have no effect or change a saved setting. */
export function settingWarnings(startup: Startup, state: StartState): string[] {
  const { config, saved, name, runtime, address, isLocalAddress } = startup
  const warnings: string[] = []
  const warnIf = (applies: boolean, text: string): void => {
    if (applies) warnings.push(text)
  }

  warnIf(
    runtime === 'process' && 'dockerSocket' in config.explicit,
    '--docker-socket is ignored: the runtime is process',
  )
  warnIf(
    !state.hasPublishAddr,
    `this machine does not have the address ${config.publishAddr} of --publish-addr: published ports stay closed and host-mode tasks fail until it does; --publish-addr :: selects all addresses`,
  )

  if (!state.isResumed) return warnings
  warnIf(
    config.join !== null,
    '--join is ignored, except as an address at which to look for the cluster: this node is already a member; to change its role, run meshctl node promote or demote',
  )
  warnIf(
    config.autolock && !state.wasLocked,
    "--autolock is ignored, and this node's keys are not locked: it applies only to a new cluster; run meshctl swarm update --autolock=true",
  )
  warnIf(
    'availability' in config.explicit,
    `--availability is ignored: it applies only to a node's first start; run meshctl node update --availability ${config.availability} ${name}`,
  )
  warnIf(
    config.advertiseAddr !== null && !isLocalAddress && saved?.flags['advertiseAddr'] !== address,
    `this machine does not have the advertised address ${address}: unless NAT forwards it, the other nodes cannot reach this one`,
  )

  if (saved === null) return warnings
  warnIf(
    config.name === null && name !== saved.last.name,
    `this node's name follows the host name, from ${saved.last.name} to ${name}; --name keeps it fixed`,
  )
  warnIf(
    state.hasAdoptedIngress &&
      (config.logLevel !== saved.last.logLevel || config.logFormat !== saved.last.logFormat),
    'the running ingress process keeps its --log-level and --log-format until meshd is stopped with SIGTERM',
  )

  // The configuration file replaces a saved value, which is then no longer saved.
  const replaced = Object.entries(config.file).filter(([key]) => key in saved.flags)
  const current = { ...Object.fromEntries(replaced), ...settingsToSave(startup).flags }
  return [...warnings, ...describeChanges(saved.flags, current)]
}

function describeChanges(before: SavedSettings['flags'], after: SavedSettings['flags']): string[] {
  return Object.keys({ ...before, ...after })
    .filter((key) => !jsonEqual(before[key], after[key]))
    .map((key) => {
      const [from, to] = [before[key], after[key]].map((value) =>
        formatValue(value ?? 'its default'),
      )
      const leavesEngine = before['runtime'] === 'docker' && /^(?:runtime|dockerSocket)$/.test(key)
      const effect = leavesEngine ? '; containers on the former engine are no longer managed' : ''
      return `${flagName(key)} changes from ${from} to ${to}${effect}`
    })
}

const formatValue = (value: unknown): string => [value].flat().join(',')

/** Formats the saved flags that this start uses as they would be typed. */
export const inheritedFlags = ({ inherited }: Config): string[] =>
  Object.entries(inherited).map(([key, value]) => `${flagName(key)} ${formatValue(value)}`)
