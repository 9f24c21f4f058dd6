// The CPU time and the memory of a whole node, and the stalls of its daemon. Containers, their shims
// and the clients do not count.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { orNull } from '#mesh/base/mesh-error.ts'
import { sleep } from '#test/support/daemon.ts'
import {
  anonymousBytes,
  cpuSeconds,
  exitedChildrenSeconds,
} from '#test/support/load/process-cost.ts'

/** `programs` are what the daemon starts, such as `nft`. In a Swarm, the ingress is Traefik. */
export const nodeParts = ['daemon', 'programs', 'ingress', 'engine'] as const
type NodePart = (typeof nodeParts)[number]

/** A figure for each part of a node. */
export type PartFigures = Readonly<Record<NodePart, number>>

export const byPart = (figureOf: (part: NodePart) => number): PartFigures =>
  Object.fromEntries(nodeParts.map((part) => [part, figureOf(part)])) as PartFigures

const sum = (figures: readonly number[]): number =>
  figures.reduce((total, figure) => total + figure, 0)

export const totalOf = (figures: PartFigures): number => sum(Object.values(figures))

/** A node is calm if it uses at most `maxCpuMs` in a period. The wait ends after `maxPeriods`. */
const calm = { periodMs: 400, maxCpuMs: 20, maxPeriods: 40 }

/** The process that a meter cannot recognise by its command line. */
type KnownProcess = { readonly daemon: number } | { readonly traefik: number }

/** Reads the processes of one node from `/proc`. */
export class NodeMeter {
  readonly #namespace: string
  readonly #known: KnownProcess

  /** @param namespace - The name of the node's network namespace. */
  constructor(namespace: string, known: KnownProcess) {
    this.#namespace = namespace
    this.#known = known
  }

  /** Returns the CPU time so far, with that of the child processes that have exited. */
  cpuMs(): PartFigures {
    const processes = this.#processes()
    // The exited children of the daemon are its programs.
    const parents = {
      ...processes,
      daemon: [],
      programs: [...processes.daemon, ...processes.programs],
    }
    return byPart((part) => {
      const own = sumOver(processes[part], cpuSeconds)
      return Math.round(1000 * (own + sumOver(parents[part], exitedChildrenSeconds)))
    })
  }

  /** Returns the anonymous memory. */
  memoryMiB(): PartFigures {
    const processes = this.#processes()
    return byPart((part) => sumOver(processes[part], anonymousBytes) / 2 ** 20)
  }

  /** Waits until the node has finished the work that follows a command. */
  async waitUntilCalm(): Promise<void> {
    for (let period = 0; period < calm.maxPeriods; period++) {
      const beforeMs = totalOf(this.cpuMs())
      await sleep(calm.periodMs)
      const usedMs = totalOf(this.cpuMs()) - beforeMs
      const isWaitingForCpu = Object.values(this.#processes()).flat().some(isRunnable)
      if (usedMs <= calm.maxCpuMs && !isWaitingForCpu) return
    }
  }

  /** @throws AssertionError if a part is missing, because the node would then seem cheap. */
  #processes(): Record<NodePart, number[]> {
    const listing = execFileSync('ip', ['netns', 'pids', this.#namespace], { encoding: 'utf8' })
    const pids = listing.trim().split('\n').map(Number)
    const matching = (command: RegExp): number[] =>
      pids.filter((pid) => command.test(readProc(pid, 'cmdline')))

    const engine = matching(/^[^\0]*(?:dockerd|containerd)\0/)
    assert.ok(engine.length > 0, 'the engine is not running')
    if ('traefik' in this.#known) {
      return { daemon: [], programs: [], ingress: [this.#known.traefik], engine }
    }

    const { daemon } = this.#known
    const ingress = matching(/ingress-main/)
    assert.ok(pids.includes(daemon), 'the daemon is not running')
    assert.ok(ingress.length > 0, 'the ingress is not running')
    const programs = pids.filter((pid) => !ingress.includes(pid) && descendsFrom(pid, daemon))
    return { daemon: [daemon], programs, ingress, engine }
  }
}

/** Sums a figure of processes. A process that has just exited has no figure. */
const sumOver = (pids: readonly number[], figureOf: (pid: number) => number): number =>
  sum(pids.map((pid) => orNull(() => figureOf(pid)) ?? 0).filter(Number.isFinite))

const readProc = (pid: number, file: string): string =>
  orNull(() => readFileSync(`/proc/${pid}/${file}`, 'latin1')) ?? ''

const isRunnable = (pid: number): boolean => /^State:\s+R/m.test(readProc(pid, 'status'))

function descendsFrom(pid: number, ancestor: number): boolean {
  const parent = Number(/^PPid:\s+(\d+)/m.exec(readProc(pid, 'status'))?.[1] ?? 0)
  return parent === ancestor || (parent > 1 && descendsFrom(parent, ancestor))
}

/** Shorter turns are not logged, so that the probe costs almost nothing. */
const minStallMs = 8

/** An immediate that is not referenced runs once in each turn of the loop, and never wakes the loop. */
const probeScript = `delete process.env.NODE_OPTIONS
let lastMs
function onTurn() {
  const { user, system } = process.threadCpuUsage()
  const nowMs = (user + system) / 1000
  const turnMs = Math.round(nowMs - (lastMs ?? nowMs))
  if (turnMs > ${minStallMs}) require('node:fs').appendFileSync(__filename + '.log', turnMs + ' ')
  lastMs = nowMs
  setImmediate(onTurn).unref()
}
if (require('node:worker_threads').isMainThread) onTurn()
`

/** Logs the stalls of a daemon. A stall is the CPU time of one turn of its event loop. */
export class StallProbe {
  /** The environment variable that loads the probe into a daemon, as `NAME=VALUE`. */
  readonly variable: string
  readonly #logPath: string

  constructor(scriptPath: string) {
    this.variable = `NODE_OPTIONS=--require=${scriptPath}`
    this.#logPath = `${scriptPath}.log`
    writeFileSync(scriptPath, probeScript)
    this.reset()
  }

  reset(): void {
    writeFileSync(this.#logPath, '')
  }

  /** Returns the longest stall since the last reset, or 0 if none was logged. */
  longestMs(): number {
    return Math.max(...readFileSync(this.#logPath, 'utf8').split(' ').map(Number))
  }
}
