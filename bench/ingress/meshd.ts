import type { Engine } from '../../src/io/engine.ts'
import { addressesAt, type Contender } from './contender.ts'
import type { PairFacts } from './haproxy.ts'
import { startIngress } from './led-ingress.ts'
import type { Stage } from './stage.ts'
import { tablesOf } from './tables.ts'

/** The entry, and the far node. */
const hosts = {
  net: ['127.0.57.1', '127.0.57.2'],
  ring: ['127.0.57.6', '127.0.57.7'],
} as const

/** The ingress of two nodes; a task runs on each. */
export async function startOurs(
  stage: Stage,
  facts: PairFacts,
  engine: Engine,
): Promise<Contender> {
  const [entryHost, farHost] = hosts[engine]
  const entry = await startIngress(stage, facts.entry, { host: entryHost, engine })
  const far = await startIngress(stage, facts.far, { host: farHost, engine })
  const tables = tablesOf(facts, hosts[engine])
  await Promise.all([entry.follow(tables.entry), far.follow(tables.far)])
  return {
    name: `meshd ${engine}`,
    pids: [entry.pid, far.pid],
    addresses: addressesAt(entryHost, facts.paths),
    settings: `engine ${engine}, a worker per core, default labels`,
    compilesAsItRuns: true,
  }
}
