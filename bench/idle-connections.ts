import type { Engine } from '../src/io/engine.ts'
import { eventually, sleep } from '../test/support/daemon.ts'
import { privateBytes } from '../test/support/load/process-cost.ts'
import { describeSpread, quantile, ratiosOf, withoutPeer, type Figure } from './figure.ts'
import { able, tellSettings, type Contender } from './ingress/contender.ts'
import { Crowd } from './ingress/crowd.ts'
import { lineUp } from './ingress/line-up.ts'
import { takenBy } from './ingress/nginx.ts'
import { Stage } from './ingress/stage.ts'

export interface IdleConnectionsOptions {
  readonly rounds: number
  readonly engines: readonly Engine[]
}

const connections = 8000
/** What was only needed to open them is free again. */
const settleMs = 2000
const atMost: Readonly<Record<Engine, number>> = { ring: 1, net: 4.5 }

/** Memory that was used once does not come back: every sample is one of fresh processes. */
export async function measureIdleConnections(options: IdleConnectionsOptions): Promise<Figure[]> {
  const samples = new Map<string, number[]>()
  for (let round = 0; round < options.rounds; round++) {
    await using stage = new Stage()
    const { backend, contenders } = await lineUp(stage, options.engines, {
      paths: ['tcp'],
      morePorts: [],
    })
    if (round === 0) tellSettings(contenders)
    for (const contender of able(contenders, 'tcp')) {
      const kilobytes = (await memoryAdded(contender, backend)) / connections / 1024
      samples.set(contender.name, [...(samples.get(contender.name) ?? []), kilobytes])
    }
  }
  const all = [...samples].map(([name, each]) => `${name} ${describeSpread(each)}`).join(', ')
  const theirs = samples.get('HAProxy') ?? []
  return options.engines.map((engine) => {
    const ours = samples.get(`meshd ${engine}`) ?? []
    const what = `8,000 idle connections: memory they add, ${engine}`
    if (theirs.length === 0) return withoutPeer(what, ours, 'kB per connection')
    return {
      what,
      value: quantile(ratiosOf(ours, theirs), 0.5),
      unit: 'of that of HAProxy',
      must: { atMost: atMost[engine] },
      spread: `kB per connection: ${all}`,
    }
  })
}

async function memoryAdded({ name, addresses, pids }: Contender, backend: string): Promise<number> {
  if (addresses.tcp === undefined) throw new Error(`${name} does not do tcp`)
  const memory = (): number => pids.reduce((sum, pid) => sum + privateBytes(pid), 0)
  const before = memory()
  const taken = (await takenBy(backend)).connections
  using crowd = new Crowd()
  await crowd.grow(addresses.tcp, connections)
  await eventually(`${name} has brought them all to the backend`, 30_000, async () => {
    return (await takenBy(backend)).connections - taken >= connections
  })
  await sleep(settleMs)
  const added = memory() - before
  if (crowd.size < connections) throw new Error(`${name} keeps only ${crowd.size}`)
  return added
}
