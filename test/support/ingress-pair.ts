import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { silentLog } from '#mesh/base/log.ts'
import type { NodeIdentity } from '#mesh/identity/node-identity.ts'
import type { IngressSettings } from '#node/ingress-control/ingress-process.ts'
import { IngressSupervisor } from '#node/ingress-control/ingress-supervisor.ts'
import type { Peer } from '#wire/tables/route-table.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { TestCluster } from '../mesh/identity/test-cluster.ts'
import { freePort } from '../src/ingress/test-tasks.ts'
import { cpuSeconds, exitedChildrenSeconds } from './load/process-cost.ts'

export interface PairNode {
  readonly identity: NodeIdentity
  readonly host: string
  readonly supervisor: IngressSupervisor
  /** The other node, as an entry of a route table. */
  readonly peer: Peer
}

export interface ResourceUsage {
  readonly rssBytes: number
  readonly descriptors: number
}

/** Two real ingress processes of one cluster. The test supplies their route tables. */
export class IngressPair implements AsyncDisposable {
  readonly #dir: string
  readonly dataPathPort: number
  readonly nodes: readonly [PairNode, PairNode]

  private constructor(dir: string, dataPathPort: number, nodes: readonly [PairNode, PairNode]) {
    this.#dir = dir
    this.dataPathPort = dataPathPort
    this.nodes = nodes
  }

  static async start(
    hosts: readonly [string, string],
    settings: Pick<IngressSettings, 'engine' | 'workers' | 'minWorkers'>,
  ): Promise<IngressPair> {
    const dir = mkdtempSync(join(tmpdir(), 'ingress-pair-'))
    const cluster = new TestCluster()
    const dataPathPort = await freePort()
    const members = [await cluster.member(), await cluster.member()] as const
    const start = async (own: 0 | 1, other: 0 | 1): Promise<PairNode> => {
      const supervisor = await IngressSupervisor.start({
        minWorkers: 256,
        ...settings,
        dataDir: mkdtempSync(join(dir, 'node-')),
        listenAddr: hosts[own],
        dataPathPort,
        publishAddr: hosts[own],
        logFormat: 'json',
        logLevel: 'error',
        logName: '',
        log: silentLog,
        clock: systemClock,
      })
      const identity = members[own]
      supervisor.setIdentity(identity)
      const peer = { node: members[other].nodeId, address: `${hosts[other]}:${dataPathPort}` }
      return { identity, host: hosts[own], supervisor, peer }
    }
    return new IngressPair(dir, dataPathPort, [await start(0, 1), await start(1, 0)])
  }

  resourceUsage(): ResourceUsage[] {
    return this.nodes.map(({ supervisor: { pid } }) => {
      const [, kilobytes] =
        /VmRSS:\s+(\d+) kB/.exec(readFileSync(`/proc/${pid}/status`, 'utf8')) ?? []
      const descriptors = readdirSync(`/proc/${pid}/fd`).length
      return { rssBytes: Number(kilobytes) * 1024, descriptors }
    })
  }

  /**
   * The CPU time of both processes and of their killed predecessors. It includes any other child
   * process of the test that has exited.
   */
  totalCpuSeconds(): number {
    const each = this.nodes.map(({ supervisor: { pid } }) => cpuSeconds(pid ?? 0))
    return each.reduce((sum, seconds) => sum + seconds, exitedChildrenSeconds())
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const { supervisor } of this.nodes) await supervisor.stop({ leaveRunning: false })
    rmSync(this.#dir, { recursive: true, force: true })
  }
}
