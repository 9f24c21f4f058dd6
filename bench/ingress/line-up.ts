import { createHash } from 'node:crypto'
import type { Engine } from '../../src/io/engine.ts'
import { TestCluster } from '../../test/mesh/identity/test-cluster.ts'
import { eventually } from '../../test/support/daemon.ts'
import { childrenOf, type Contender } from './contender.ts'
import { startPair, startSplicing, type PairFacts } from './haproxy.ts'
import { startOurs } from './meshd.ts'
import { startBackend, startProxy, type File } from './nginx.ts'
import { isInstalled } from './programs.ts'
import { startReferences } from './reference.ts'
import type { Stage } from './stage.ts'

export interface LineUp {
  /** `host:port` of what they all proxy for. */
  readonly backend: string
  readonly contenders: readonly Contender[]
}

/** All who proxy, started anew, each known to answer as the backend does. */
export async function lineUp(
  stage: Stage,
  engines: readonly Engine[],
  services: Pick<PairFacts, 'paths' | 'morePorts'>,
): Promise<LineUp> {
  const backend = startBackend(stage)
  const cluster = new TestCluster()
  const [entry, far] = [await cluster.member(), await cluster.member()]
  const contenders = await startAll(stage, { backend, entry, far, ...services }, engines)
  const all = { backend, contenders }
  await checkAnswers(all, 'small')
  return all
}

async function startAll(
  stage: Stage,
  facts: PairFacts,
  engines: readonly Engine[],
): Promise<Contender[]> {
  const contenders: Contender[] = []
  for (const engine of engines) contenders.push(await startOurs(stage, facts, engine))
  if (isInstalled('haproxy')) {
    contenders.push(startPair(stage, facts), startSplicing(stage, facts.backend))
  }
  if (isInstalled('nginx stream module')) {
    const nginx = startProxy(stage, facts)
    await eventually('nginx has its workers', 10_000, () => childrenOf(nginx.main).length > 0)
    contenders.push({ ...nginx, pids: [nginx.main, ...childrenOf(nginx.main)] })
  }
  return [...contenders, ...startReferences(stage, facts.backend)]
}

/** By all their paths, as soon as they serve. */
export async function checkAnswers({ backend, contenders }: LineUp, file: File): Promise<void> {
  for (const address of contenders.flatMap(({ addresses }) => Object.values(addresses))) {
    await eventually(`${address} answers`, 20_000, async () =>
      (await digestOf(`http://${address}/small`)).startsWith('200 '),
    )
    await checkAnswer(address, backend, file)
  }
}

/** Whoever answers anything else than the backend does, even once, has no place in the table. */
export async function checkAnswer(address: string, backend: string, file: File): Promise<void> {
  const expected = await digestOf(`http://${backend}/${file}`)
  const found = await digestOf(`http://${address}/${file}`)
  if (found !== expected) throw new Error(`${address}/${file} is ${found}, not ${expected}`)
}

async function digestOf(url: string): Promise<string> {
  const response = await fetch(url, {
    headers: { connection: 'close' },
    signal: AbortSignal.timeout(30_000),
  })
  const bytes = new Uint8Array(await response.arrayBuffer())
  const digest = createHash('sha256').update(bytes).digest('hex')
  return `${response.status} ${bytes.length} ${digest}`
}
