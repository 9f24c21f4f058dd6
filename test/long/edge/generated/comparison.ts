// Sends the same requests to Traefik and to the edge, and judges the answers.
import assert from 'node:assert/strict'
import { relative } from 'node:path'
import type { TestContext } from 'node:test'
import type { RouteExplanation } from '#model/responses/route-explanation.ts'
import { failedSeeds, firstSeed, recordFailedSeed } from '#test/support/failed-seeds.ts'
import { findDifference } from './differences.ts'
import type { Answer, ProxyClient } from './proxy-client.ts'
import { probesOf, type SetupProbe, type Setup } from './setup.ts'
import { describeSetup } from './traefik-config.ts'

/** Both proxies, after they have loaded a set-up. */
export interface LoadedSetup {
  readonly setup: Setup
  readonly traefik: ProxyClient
  readonly edge: ProxyClient
  /** Explains a request of the client `edge`. Tasks have the names of their workloads. */
  readonly explain: (url: string) => RouteExplanation | Promise<RouteExplanation>
}

/** The least share of all requests for each result. Without these, an edge that serves nothing would pass. */
const minShares = { 'served by both': 0.04, 'refused by a guard of both': 0.01 }
/** The most that only Traefik may serve, as a share of what both serve. */
const maxClosedShare = 0.5

const isServed = (answer: Answer): answer is string => typeof answer === 'string'
const isGuarded = (answer: Answer): boolean => answer === 401 || answer === 403
const isServerError = (answer: Answer): boolean => !isServed(answer) && answer >= 500

/** Compares `count` set-ups and those that have failed before, or only the set-up `MESH_SETUP`. */
export async function compareSetups(
  t: TestContext,
  count: number,
  load: (seed: number) => Promise<LoadedSetup>,
): Promise<void> {
  const only = process.env['MESH_SETUP']?.split(',').map(Number)
  const fresh = Array.from({ length: count }, (_, at) => firstSeed + at)
  const seeds = new Set(only ?? [...fresh, ...failedSeeds(t.name)])
  const results: string[] = []
  const failures: string[] = []
  for (const seed of seeds) {
    const repeat = `MESH_SETUP=${seed} npm run test:long -- ${relative('.', t.filePath ?? '')}`
    const loaded = await load(seed).catch((cause: unknown) => {
      throw new Error(`a set-up was not loaded: ${repeat}`, { cause })
    })
    const faults = await compare(loaded, results)
    if (faults.length === 0) continue
    recordFailedSeed(t.name, seed)
    failures.push([repeat, describeSetup(loaded.setup), ...faults.slice(0, 3)].join('\n'))
  }

  const byResult = Map.groupBy(results, String)
  const countOf = (result: string): number => byResult.get(result)?.length ?? 0
  for (const result of byResult.keys()) t.diagnostic(`${countOf(result)} requests: ${result}`)
  assert.ok(
    failures.length === 0,
    [`${failures.length} of ${seeds.size} set-ups fail`, ...failures].join('\n\n'),
  )
  if (only) return

  for (const [result, share] of Object.entries(minShares)) {
    assert.ok(countOf(result) >= share * results.length, `too few requests are ${result}`)
  }
  const maxClosed = maxClosedShare * countOf('served by both')
  assert.ok(countOf('served only by Traefik') <= maxClosed, 'the edge closes too much')
}

/** Adds the result of each request to `results`, and returns the faults. */
async function compare(loaded: LoadedSetup, results: string[]): Promise<string[]> {
  const { setup, traefik, edge, explain } = loaded
  const answers = await Promise.all(
    probesOf(setup).map(async (probe) => ({
      probe,
      theirs: await traefik.ask(probe),
      ours: await edge.ask(probe),
    })),
  )

  const faults: string[] = []
  for (const { probe, theirs, ours } of answers) {
    const url = edge.urlOf(probe)
    const explanation = await explain(url)
    const { Route, Outcome, Upstream } = explanation
    if (!agrees(explanation, ours)) {
      faults.push(
        `${url}: the edge gives ${ours}, but explains ${JSON.stringify({ Outcome, Upstream })}`,
      )
    }
    if (!isServed(ours)) {
      results.push(describeRefusal(theirs, ours))
      continue
    }

    // Any task of the upstream could have answered.
    for (const name of new Set([ours, ...(Upstream?.Tasks ?? []).map(({ Name }) => Name)])) {
      const isCommon = name === theirs || (await isAmongServers(loaded, probe, name))
      const result = isCommon ? 'served by both' : findDifference(setup, probe, name)
      if (result !== undefined) results.push(result)
      else faults.push(`${url}: Traefik gives ${theirs}, but the edge ${name} by ${Route?.Name}`)
    }
  }
  return faults
}

function describeRefusal(theirs: Answer, ours: Answer): string {
  if (isServed(theirs)) return 'served only by Traefik'
  return isGuarded(theirs) && isGuarded(ours) ? 'refused by a guard of both' : 'served by neither'
}

/** Whether a workload answers within two rounds of Traefik's load balancer. */
async function isAmongServers(
  { setup, traefik }: LoadedSetup,
  probe: SetupProbe,
  name: string,
): Promise<boolean> {
  const backend = setup.workloads.find((one) => one.name === name)?.backend
  const servers = setup.workloads.filter((one) => one.backend === backend)
  for (let left = 2 * servers.length; left > 0; left--) {
    if ((await traefik.ask(probe)) === name) return true
  }
  return false
}

/** Whether an explanation allows an answer. It asks neither the server of a login nor the DNS. */
function agrees({ Outcome, Conditions, Upstream }: RouteExplanation, answer: Answer): boolean {
  if (Conditions.includes('forward-auth') && (answer === 401 || isServerError(answer))) return true
  if (Outcome.Kind === 'respond') return answer === Outcome.Status
  if (Outcome.Kind !== 'forward' || Upstream === undefined) return false
  return Upstream.Tasks.some(({ Name, Node }) =>
    Node === '' ? isServerError(answer) : Name === answer,
  )
}
