// The settings of dockerd that its API does not show. They are read where dockerd reads them: from
// its command line and its configuration file (dockerd(8)).
import { readdir, readFile, readlink } from 'node:fs/promises'
import { isIP } from 'node:net'
import { isAbsolute } from 'node:path'
import { parseArgs } from 'node:util'
import pMap, { pMapSkip } from 'p-map'
import { canonicalIp } from '#mesh/base/ip-address.ts'
import { isJsonObject, parseJsonObject } from '#mesh/base/json.ts'
import { formatProblem } from '#mesh/base/mesh-error.ts'
import { rootlessEngine } from '#model/diagnosis/report.ts'
import { bridgeOptionPrefix, isolatingOptionOf, type EngineGuards } from '#model/engine-guards.ts'

/** The engine's defaults for a container's `--dns`, `--dns-search` and `--dns-option`. */
export interface EngineDns {
  readonly servers: readonly string[]
  readonly search: readonly string[]
  readonly options: readonly string[]
}

/** What a running dockerd was started with. */
export interface DockerdSettings {
  readonly dns: EngineDns
  /** Whether dockerd manages firewall rules. False with `iptables: false`. */
  readonly hasFirewallRules: boolean
  readonly guards: EngineGuards
  /** The paths of the unix sockets that it was told to open. */
  readonly sockets: readonly string[]
  /** Where its containerd may listen: the configured socket, or that of its own child and the system's. */
  readonly containerdSockets: readonly string[]
}

const list = { type: 'string', multiple: true } as const
const flagOptions = {
  'config-file': { type: 'string', default: '/etc/docker/daemon.json' },
  host: { ...list, short: 'H' },
  containerd: list,
  'exec-root': list,
  dns: list,
  'dns-search': list,
  'dns-opt': list,
  ip: list,
  'default-network-opt': list,
} as const

const parseFlags = (args: readonly string[]) =>
  parseArgs({ args: [...args], options: flagOptions, strict: false }).values

/**
 * Combines the flags with the configuration file. dockerd does not start if both have a setting.
 *
 * @param file - The text of the configuration file; empty if there is none.
 */
export function parseDockerdSettings(args: readonly string[], file: string): DockerdSettings {
  const flags = parseFlags(args)
  // Editors on Windows add a byte order mark, which dockerd accepts.
  const keys = parseJsonObject(file.trim()) ?? {}
  const listOf = (flag: string, key: string): string[] =>
    [flags[flag], keys[key]].flat().filter((value) => typeof value === 'string')
  const servers = listOf('dns', 'dns').flatMap((value) => value.split(','))
  const iptables = String(flags['iptables'] ?? keys['iptables'] !== false)
  const [containerd] = listOf('containerd', 'containerd')
  const [execRoot] = listOf('exec-root', 'exec-root')
  const ownContainerd = `${execRoot || '/run/docker'}/containerd/containerd.sock`
  return {
    dns: {
      servers: servers.map((server) => server.trim()).filter((server) => isIP(server) !== 0),
      search: listOf('dns-search', 'dns-search'),
      options: listOf('dns-opt', 'dns-opts'),
    },
    hasFirewallRules: !/^(?:0|f|false)$/i.test(iptables),
    guards: guardsOf(
      listOf('ip', 'ip').at(-1),
      bridgeDefaultsOf(
        listOf('default-network-opt', 'default-network-opts'),
        keys['default-network-opts'],
      ),
    ),
    sockets: listOf('host', 'hosts').flatMap((host) => /unix:\/\/(.+)/.exec(host)?.[1] ?? []),
    containerdSockets: containerd
      ? [containerd.replace('unix://', '')]
      : [ownContainerd, '/run/containerd/containerd.sock'],
  }
}

/** Returns the default options of bridge networks, from flags such as `bridge=NAME=VALUE` and from the file. */
function bridgeDefaultsOf(flags: readonly string[], ofFile: unknown): Map<string, string> {
  const bridge = isJsonObject(ofFile) && isJsonObject(ofFile['bridge']) ? ofFile['bridge'] : {}
  const options = new Map<string, string>()
  for (const [name, value] of Object.entries(bridge)) {
    if (typeof value === 'string') options.set(name, value)
  }
  for (const flag of flags) {
    const [driver, name = '', value = ''] = flag.split('=')
    if (driver === 'bridge') options.set(name, value)
  }
  return options
}

function guardsOf(
  ip: string | undefined,
  bridgeDefaults: ReadonlyMap<string, string>,
): EngineGuards {
  const settings = [
    ['default-network-opts', bridgeDefaults.get(`${bridgeOptionPrefix}host_binding_ipv4`)],
    ['ip', ip],
  ] as const
  const [portBinding] = settings.flatMap(([setting, text = '']) => {
    const address = canonicalIp(text)
    return address === null || address === '0.0.0.0' ? [] : { address, setting }
  })
  const networkOptions = [...bridgeDefaults].flatMap(
    ([name, value]) => isolatingOptionOf(name, value) ?? [],
  )
  return { ...(portBinding && { portBinding }), networkOptions }
}

interface DockerdProcess {
  readonly pid: string
  /** The start time of the process, which tells it from a later process with the same pid. */
  readonly startTime: string
  readonly settings: DockerdSettings
}

/**
 * How many entries of `/proc` are read at a time. It leaves threads of the pool to the disk writes
 * of the daemon.
 */
const maxConcurrentReads = 2

/**
 * Finds the dockerd behind a socket among the processes of this machine. The settings are
 * read once for each dockerd process, because these change only with a restart.
 */
export class DockerdSettingsReader {
  readonly #socketPath: string
  readonly #onRead: (settings: DockerdSettings) => void
  #process: DockerdProcess | null = null
  #reading: Promise<DockerdSettings | null> | null = null

  /** @param onRead - Receives the settings of each new dockerd process. */
  constructor(socketPath: string, onRead: (settings: DockerdSettings) => void = () => {}) {
    this.#socketPath = socketPath
    this.#onRead = onRead
  }

  /**
   * Returns the settings of the running dockerd, or null if none runs, or if it is in another PID
   * or network namespace. It never rejects.
   */
  read(): Promise<DockerdSettings | null> {
    this.#reading ??= this.#read().finally(() => (this.#reading = null))
    return this.#reading
  }

  /** Returns the folder that dockerd sees as `/`. It may have its own mounts, as in a snap. */
  async root(): Promise<string> {
    await this.read()
    return this.#process === null ? '/' : `/proc/${this.#process.pid}/root`
  }

  async #read(): Promise<DockerdSettings | null> {
    const known = this.#process
    if (known !== null && (await startTimeOf(known.pid)) === known.startTime) return known.settings
    const found = await findDockerds()
    const isNamed = ({ settings }: DockerdProcess): boolean =>
      settings.sockets.map(plain).includes(plain(this.#socketPath))
    this.#process =
      found.find(isNamed) ??
      found.find(({ settings }) => settings.sockets.length === 0) ??
      found[0] ??
      null
    if (this.#process !== null) this.#onRead(this.#process.settings)
    return this.#process?.settings ?? null
  }
}

const plain = (path: string): string => path.replace(/^\/var\/run\//, '/run/')

const readText = (path: string): Promise<string> => readFile(path, 'utf8').catch(() => '')

/**
 * Returns the start time of a process (field 22 of proc_pid_stat(5)), or null unless it is a live
 * dockerd.
 */
async function startTimeOf(pid: string): Promise<string | null> {
  const fields = /^\d+ \(dockerd[\w-]*\) ([^Z].*)/.exec(await readText(`/proc/${pid}/stat`))?.[1]
  return fields?.split(' ')[19] ?? null
}

const readDockerd = async (pid: string): Promise<DockerdProcess | typeof pMapSkip> => {
  const startTime = await startTimeOf(pid)
  if (startTime === null || !(await isHostProcess(pid))) return pMapSkip
  return { pid, startTime, settings: await settingsOf(pid) }
}

async function findDockerds(): Promise<DockerdProcess[]> {
  const pids = (await readdir('/proc').catch(() => [])).filter((name) => /^\d+$/.test(name))
  const found = await pMap(pids, readDockerd, { concurrency: maxConcurrentReads })
  return found.sort((left, right) => Number(left.startTime) - Number(right.startTime))
}

const namespacesOf = async (of: string): Promise<string> => {
  const links = ['net', 'pid'].map((kind) => readlink(`/proc/${of}/ns/${kind}`).catch(() => of))
  return (await Promise.all(links)).join()
}

/**
 * Whether a process runs as root in this daemon's network and PID namespaces. Any user or container
 * can run a dockerd, and must not choose the name servers of all tasks.
 */
async function isHostProcess(pid: string): Promise<boolean> {
  const isRoot = /^Uid:\s+0\s+0\s/m.test(await readText(`/proc/${pid}/status`))
  return isRoot && (await namespacesOf(pid)) === (await namespacesOf('self'))
}

async function settingsOf(pid: string): Promise<DockerdSettings> {
  const args = (await readText(`/proc/${pid}/cmdline`)).split('\0').slice(1)
  const path = String(parseFlags(args)['config-file'])
  // The engine may have its own mounts, as in a snap.
  const base = `/proc/${pid}/${isAbsolute(path) ? 'root' : 'cwd'}`
  return parseDockerdSettings(args, await readText(`${base}/${path}`))
}

/** The warning about a rootless engine, for the log and for `GET /info`. */
export const rootlessWarning = formatProblem(rootlessEngine)

/** Whether a response of `GET /info` is that of a rootless engine. */
export const isRootless = (info: object): boolean =>
  'SecurityOptions' in info && [info.SecurityOptions].flat().includes('name=rootless')
