import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { stripTypeScriptTypes } from 'node:module'
import { connect } from 'node:net'
import { basename, join } from 'node:path'
import { listRuleset } from '#test/support/namespaces.ts'
import { json } from 'node:stream/consumers'
import { orNull } from '#mesh/base/mesh-error.ts'
import type { Daemon } from '#test/support/daemon.ts'
import { residentBytes } from '#test/support/load/process-cost.ts'
import type { ThreadUsage } from './heap-probe.ts'

/** Figures by name, such as `n1 meshd-main.js 4711`. */
export type Figures = Record<string, number>

/** What the processes of some nodes hold. */
export interface Usage {
  /** For each thread that runs JavaScript: its heap after a collection, and the buffers outside it. */
  readonly heapBytes: Figures
  readonly bufferBytes: Figures
  /** The compiled code in each heap. V8 adds to it for hours, as rarely used functions become hot. */
  readonly codeBytes: Figures
  /** For each process. It includes garbage, and free memory that an allocator keeps. */
  readonly residentBytes: Figures
  readonly descriptors: Figures
  /** For each data directory: the folders that keep a bounded history, and all other files. */
  readonly logBytes: Figures
  readonly otherBytes: Figures
  readonly otherFiles: Figures
}

const logFolders = /^(?:raft|events|audit|history|task-logs)\//
/** The bound of `logBytes`: two segments of the Raft log, and two files each of events and of the audit log. */
export const maxLogBytes = 32 * 2 ** 20

/** Measures the processes of nodes from outside. */
export class UsageMeter {
  /** The command under which a daemon must run. Its ingress inherits the probe if it runs as root. */
  readonly prefix: readonly string[]
  readonly #dir: string

  /** @param dir - A new folder for the probe and its sockets. */
  constructor(dir: string) {
    this.#dir = dir
    mkdirSync(dir)
    // As TypeScript, the probe would add Node's parser to each heap, which would hide growth.
    const source = readFileSync(join(import.meta.dirname, 'heap-probe.ts'), 'utf8')
    writeFileSync(join(dir, 'probe.mjs'), stripTypeScriptTypes(source))
    this.prefix = ['env', `NODE_OPTIONS=--import=${join(dir, 'probe.mjs')}`]
  }

  async measure(daemons: readonly Daemon[]): Promise<Usage> {
    const usage: Usage = {
      heapBytes: {},
      bufferBytes: {},
      codeBytes: {},
      residentBytes: {},
      descriptors: {},
      logBytes: {},
      otherBytes: {},
      otherFiles: {},
    }
    for (const daemon of daemons) {
      const node = daemon.options.name
      for (const pid of [daemon.pid, ...childrenOf(daemon.pid).filter(isIngress)]) {
        // With the pid, a process that was replaced cannot pass for one that has not grown.
        const name = `${node} ${scriptOf(pid)} ${pid}`
        usage.descriptors[name] = readdirSync(`/proc/${pid}/fd`).length
        usage.residentBytes[name] = residentBytes(pid)
        for (const [thread, held] of await this.#probeThreads(pid)) {
          const threadName = `${name}, thread ${thread}`
          usage.heapBytes[threadName] = held.heapUsed
          usage.bufferBytes[threadName] = held.arrayBuffers
          usage.codeBytes[threadName] = held.codeBytes
        }
      }
      const dataDir = join(daemon.options.dir, 'data')
      const paths = readdirSync(dataDir, { recursive: true, encoding: 'utf8' })
      const { logs = [], others = [] } = Object.groupBy(paths, (path) =>
        logFolders.test(path) ? 'logs' : 'others',
      )
      usage.logBytes[node] = sizeOf(dataDir, logs)
      usage.otherBytes[node] = sizeOf(dataDir, others)
      usage.otherFiles[node] = others.length
    }
    return usage
  }

  async #probeThreads(pid: number): Promise<Map<string, ThreadUsage>> {
    const threads = new Map<string, ThreadUsage>()
    for (const socket of readdirSync(this.#dir).filter((file) => file.startsWith(`${pid}-`))) {
      const usage = (await json(connect(join(this.#dir, socket)))) as ThreadUsage
      threads.set(basename(socket, '.sock').slice(`${pid}-`.length), usage)
    }
    assert.ok(threads.has('main'), `process ${pid} has loaded the probe`)
    return threads
  }
}

const childrenOf = (pid: number): number[] =>
  (readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').match(/\d+/g) ?? []).map(Number)

/** A daemon's other children are tasks and short runs of programs such as `nft`. */
const isIngress = (pid: number): boolean =>
  orNull(() => scriptOf(pid).startsWith('ingress')) ?? false

function scriptOf(pid: number): string {
  const words = readFileSync(`/proc/${pid}/cmdline`, 'utf8').split(/[\0 ]/)
  const script = words.find((word) => /\.[jt]s$/.test(word)) ?? words[0] ?? ''
  return script.replace(/^.*\/(?:lib|src)\//, '')
}

const sizeOf = (dir: string, paths: readonly string[]): number =>
  paths.reduce(
    (sum, path) => sum + (statSync(join(dir, path), { throwIfNoEntry: false })?.size ?? 0),
    0,
  )

/**
 * Counts the kernel objects of a network namespace that a node may create.
 *
 * @param prefix - The command that enters the namespace.
 */
export function countKernelObjects(prefix: readonly string[]): Figures {
  const count = (pattern: RegExp, ...command: string[]): number => {
    const [file = '', ...args] = [...prefix, ...command]
    const output = execFileSync(file, args, { encoding: 'utf8', stdio: 'pipe' })
    return output.match(pattern)?.length ?? 0
  }
  const line = /\n/g
  return {
    // Several elements of a set share a line, so commas count too.
    'nftables rules and elements': count(/[,\n]/g, 'sh', '-c', listRuleset),
    'iptables rules': count(/^-A/gm, 'iptables-save'),
    interfaces: count(line, 'ip', '-o', 'link'),
    addresses: count(line, 'ip', '-o', 'address'),
    routes: count(line, 'ip', 'route', 'show', 'table', 'all'),
    'routing rules': count(line, 'ip', 'rule'),
    'permanent neighbours': count(line, 'ip', 'neighbour', 'show', 'nud', 'permanent'),
    mounts: count(line, 'cat', '/proc/self/mounts'),
  }
}
