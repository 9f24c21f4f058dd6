// Sends the same requests to Traefik and to the edge, and judges the answers.
import assert from 'node:assert/strict'
import { relative } from 'node:path'
import type { TestContext } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import type { RouteExplanation } from '#model/responses/route-explanation.ts'
import { failedSeeds, firstSeed, recordFailedSeed } from '#test/support/failed-seeds.ts'
import { differenceCases, Prediction, type EdgeDifference } from './differences.ts'
import type { Answer, ProxyClient } from './proxy-client.ts'
import { passwords, probesOf, type SetupProbe, type Setup } from './setup.ts'
import { describeSetup } from './traefik-config.ts'

/** Both proxies, after they have loaded a set-up. */
export interface LoadedSetup {
  readonly setup: Setup
  readonly traefik: ProxyClient
  readonly edge: ProxyClient
  /** Explains a request of the client `edge`. Tasks have the names of their workloads. */
  readonly explain: (url: string) => RouteExplanation | Promise<RouteExplanation>
  /** Whether the import names it as a risk that a route of the edge leads to a workload. */
  readonly namesRisk: (route: string, workload: string) => boolean
}

/** The answers of both proxies to one request. */
interface Exchange {
  readonly probe: SetupProbe
  readonly theirs: Answer
  readonly ours: Answer
}

/** The least share of all requests for each result. Without these, set-ups that serve nothing would pass. */
const minShares = {
  'served by both': 0.04,
  'served by both with a password': 0.002,
  'refused by a guard of both': 0.01,
}

/** The differences that serve a router which Traefik has dropped. The imports must name these routers. */
const riskyDifferences: ReadonlySet<EdgeDifference> = new Set(['localNames'])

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
  t.diagnostic(`${results.length} requests in ${seeds.size} set-ups`)
  for (const result of [...byResult.keys()].sort()) t.diagnostic(`${countOf(result)} ${result}`)
  assert.ok(
    failures.length === 0,
    [`${failures.length} of ${seeds.size} set-ups fail`, ...failures].join('\n\n'),
  )
  if (only) return

  for (const [result, share] of Object.entries(minShares)) {
    assert.ok(countOf(result) >= share * results.length, `too few requests are ${result}`)
  }
}

/** Adds the result of each request to `results`, and returns the faults. */
async function compare(loaded: LoadedSetup, results: string[]): Promise<string[]> {
  const prediction = new Prediction(loaded.setup)
  const faults: string[] = []
  for (const exchange of await askBoth(loaded)) {
    const { probe } = exchange
    const fault = await findFault(loaded, exchange, prediction)
    if (fault === undefined) results.push(describeResult(exchange, prediction))
    else faults.push(`${loaded.edge.urlOf(probe)}, password ${probe.password ?? 'none'}: ${fault}`)
  }
  return faults
}

/** Sends each anonymous request, and repeats it with each password if either proxy asks for a password. */
async function askBoth({ setup, traefik, edge }: LoadedSetup): Promise<Exchange[]> {
  const ask = async (probe: SetupProbe): Promise<Exchange> => {
    const [theirs, ours] = await Promise.all([traefik.ask(probe), edge.ask(probe)])
    return { probe, theirs, ours }
  }

  const anonymous = await Promise.all(probesOf(setup).map(ask))
  const withPasswords = anonymous
    .filter(({ theirs, ours }) => theirs === 401 || ours === 401)
    .flatMap(({ probe }) => passwords.map((password) => ({ ...probe, password })))
  return [...anonymous, ...(await Promise.all(withPasswords.map(ask)))]
}

async function findFault(
  loaded: LoadedSetup,
  exchange: Exchange,
  prediction: Prediction,
): Promise<string | undefined> {
  const { probe, theirs, ours } = exchange
  const ofTraefik = prediction.ofTraefik(probe)
  if (!(await hasTraefikServers(loaded, exchange, ofTraefik))) {
    return `Traefik gives ${theirs}, but its model [${ofTraefik.join()}]`
  }

  const explanation = await loaded.explain(loaded.edge.urlOf(probe))
  const { Route, Outcome, Upstream } = explanation
  if (probe.password === undefined && !agrees(explanation, ours)) {
    return `the edge gives ${ours}, but explains ${JSON.stringify({ Outcome, Upstream })}`
  }

  // Any task of the upstream could have answered.
  const tasks = (Upstream?.Tasks ?? []).map(({ Name }) => Name)
  const servers = isServed(ours) ? [...new Set([ours, ...tasks])].sort() : []
  const expected = prediction.ofEdge(probe)
  const summary = `Traefik gives ${theirs}, and the edge ${servers.join() || ours} by ${Route?.Name}`
  if (!isDeepStrictEqual(servers, expected)) return `${summary}, instead of [${expected.join()}]`

  const isUnnamedRisk = (name: string): boolean =>
    !ofTraefik.includes(name) &&
    prediction.differencesOf(probe).some((it) => riskyDifferences.has(it)) &&
    !loaded.namesRisk(Route?.Name ?? '', name)
  return servers.some(isUnnamedRisk) ? `${summary}, but the import names no risk` : undefined
}

/** Whether exactly these workloads answer within two rounds of Traefik's load balancer. */
async function hasTraefikServers(
  { setup, traefik }: LoadedSetup,
  { probe, theirs }: Exchange,
  expected: readonly string[],
): Promise<boolean> {
  const answers = new Set([theirs])
  for (let left = 2 * setup.workloads.length; left > 0; left--) {
    if (expected.every((name) => answers.has(name))) break
    answers.add(await traefik.ask(probe))
  }
  return isDeepStrictEqual([...answers].filter(isServed).sort(), expected)
}

/** Names the result of a request whose answers are as predicted. */
function describeResult({ probe, theirs, ours }: Exchange, prediction: Prediction): string {
  const ofTraefik = prediction.ofTraefik(probe)
  if (isDeepStrictEqual(ofTraefik, prediction.ofEdge(probe))) {
    if (isServed(ours)) return `served by both${probe.password ? ' with a password' : ''}`
    return isGuarded(theirs) && isGuarded(ours) ? 'refused by a guard of both' : 'served by neither'
  }

  const cases = prediction
    .differencesOf(probe)
    .map((it) => differenceCases[it])
    .join(' + ')
  if (ofTraefik.length === 0) return `served only by the edge: ${cases}`
  return `served ${isServed(ours) ? 'by other workloads' : 'only by Traefik'}: ${cases}`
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
