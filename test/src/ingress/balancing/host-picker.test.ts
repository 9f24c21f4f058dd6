import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { HostPicker } from '#ingress/balancing/host-picker.ts'
import type { Endpoint, RouteOptions } from '#wire/tables/route-table.ts'

const localNode = nodeId('here')
const remoteNode = nodeId('there')

function endpoint(task: string, patch: Partial<Endpoint> = {}): Endpoint {
  return { task, node: remoteNode, generation: 1, targetPort: 80, preferred: true, ...patch }
}

interface PickRequest {
  readonly endpoints: readonly Endpoint[]
  readonly prefer: RouteOptions['prefer']
  readonly balance: RouteOptions['balance']
  readonly ejected: ReadonlySet<string>
  readonly cost: (task: string) => number
  readonly source: string
  readonly sequence: number
  readonly random: SeededRandom
}

/** Runs one selection with a new picker. */
function pickHost(input: PickRequest): Endpoint | null {
  const picker = new HostPicker({ costOf: input.cost }, input.random)
  picker.begin(localNode, input)
  for (const each of input.endpoints) {
    picker.offer(each, input.ejected.has(each.task) ? 'refusal' : null)
  }
  return picker.pick(input.source, input.sequence)
}

function request(endpoints: readonly Endpoint[], patch: Partial<PickRequest> = {}): PickRequest {
  return {
    endpoints,
    prefer: 'any',
    ejected: new Set(),
    balance: 'p2c',
    cost: () => 0,
    source: '192.0.2.1',
    sequence: 0,
    random: new SeededRandom(1),
    ...patch,
  }
}

/** Counts how often each task is picked. */
function countPicks(input: PickRequest, tries = 300): Map<string, number> {
  const picked = new Map<string, number>()
  for (let at = 0; at < tries; at++) {
    const task = pickHost(input)?.task ?? 'none'
    picked.set(task, (picked.get(task) ?? 0) + 1)
  }
  return picked
}

test('spreads picks evenly when no task has load', () => {
  const picked = countPicks(request(['a', 'b', 'c'].map((task) => endpoint(task))), 3000)
  for (const task of ['a', 'b', 'c']) {
    const share = picked.get(task) ?? 0
    assert.ok(share > 800 && share < 1200, `${task} got ${share}`)
  }
})

test('picks the less loaded of two tasks, and so never the most loaded one', () => {
  const load: Readonly<Record<string, number>> = { a: 5, b: 3, c: 9 }
  const connections = (task: string): number => load[task] ?? 0
  const picked = countPicks(
    request(
      ['a', 'b', 'c'].map((task) => endpoint(task)),
      { cost: connections },
    ),
  )
  assert.equal(picked.get('c'), undefined)
  assert.ok((picked.get('b') ?? 0) > (picked.get('a') ?? 0))
  assert.ok((picked.get('a') ?? 0) > 0)
})

test('spreads long-lived connections evenly', () => {
  const open = new Map<string, number>()
  const input = request(
    Array.from({ length: 8 }, (_, at) => endpoint(`t${at}`)),
    { cost: (task) => open.get(task) ?? 0 },
  )
  for (let at = 0; at < 800; at++) {
    const task = pickHost(input)?.task ?? ''
    open.set(task, (open.get(task) ?? 0) + 1)
  }
  for (const count of open.values()) assert.ok(Math.abs(count - 100) <= 5, `${count} of 100`)
})

test('uses a degraded endpoint only if there is no other', () => {
  const degraded = endpoint('degraded', { preferred: false })
  assert.deepEqual([...countPicks(request([degraded, endpoint('good')])).keys()], ['good'])
  assert.equal(pickHost(request([degraded]))?.task, 'degraded')
})

test('prefer=local picks a local endpoint unless it is ejected or degraded', () => {
  const local = endpoint('local', { node: localNode })
  const input = request([local, endpoint('remote')], { prefer: 'local' })
  assert.deepEqual([...countPicks(input).keys()], ['local'])
  assert.equal(countPicks({ ...input, prefer: 'any' }).size, 2)
  assert.equal(pickHost({ ...input, ejected: new Set(['local']) })?.task, 'remote')
  const degraded = { ...local, preferred: false }
  assert.equal(pickHost({ ...input, endpoints: [degraded, endpoint('remote')] })?.task, 'remote')
})

test('an off-site endpoint is picked only if no other is in order', () => {
  const input = request([endpoint('far', { isOffSite: true }), endpoint('near')])
  assert.deepEqual([...countPicks(input).keys()], ['near'])
  assert.equal(pickHost({ ...input, ejected: new Set(['near']) })?.task, 'far')
})

test('picks an ejected task only if all tasks are ejected', () => {
  const endpoints = [endpoint('a'), endpoint('b', { preferred: false })]
  assert.equal(pickHost(request(endpoints, { ejected: new Set(['a']) }))?.task, 'b')
  assert.equal(pickHost(request(endpoints, { ejected: new Set(['a', 'b']) }))?.task, 'a')
  assert.equal(pickHost(request([])), null)
})

test('discards the candidates of the previous selection', () => {
  const picker = new HostPicker({ costOf: () => 0 }, new SeededRandom(1))
  const options = { prefer: 'any', balance: 'p2c' } as const
  picker.begin(localNode, options)
  for (const task of ['a', 'b', 'c']) picker.offer(endpoint(task), null)
  picker.begin(localNode, options)
  assert.equal(picker.pick('', 0), null)
  picker.offer(endpoint('d', { preferred: false }), 'refusal')
  assert.equal(picker.pick('', 0)?.task, 'd')
})

test('least: picks the lowest cost and spreads ties', () => {
  const costs: Readonly<Record<string, number>> = { a: 2, b: 1, c: 1, d: 5 }
  const endpoints = ['a', 'b', 'c', 'd'].map((task) => endpoint(task))
  const picked = countPicks(
    request(endpoints, { balance: 'least', cost: (task) => costs[task] ?? 0 }),
  )
  assert.deepEqual([...picked.keys()].sort(), ['b', 'c'])
})

test('round-robin: picks the tasks in order', () => {
  const endpoints = ['a', 'b', 'c'].map((task) => endpoint(task))
  const picked = Array.from(
    { length: 6 },
    (_, sequence) => pickHost(request(endpoints, { balance: 'round-robin', sequence }))?.task,
  )
  assert.deepEqual(picked, ['a', 'b', 'c', 'a', 'b', 'c'])
})

const taskOf = (source: string, endpoints: readonly Endpoint[]): string | undefined =>
  pickHost(request(endpoints, { balance: 'source-hash', source }))?.task

test('source-hash: keeps a client on its task, and moves only the clients of a removed task', () => {
  const names = ['a', 'b', 'c', 'd']
  const endpoints = names.map((task) => endpoint(task))
  const sources = Array.from({ length: 400 }, (_, at) => `10.0.${at >> 8}.${at & 255}`)
  const before = sources.map((source) => taskOf(source, endpoints))
  assert.deepEqual(
    before,
    sources.map((source) => taskOf(source, endpoints.toReversed())),
  )
  for (const name of names) {
    const share = before.filter((task) => task === name).length
    assert.ok(share > 60 && share < 140, `${name}: ${share}`)
  }
  const without = endpoints.filter(({ task }) => task !== 'b')
  sources.forEach((source, at) => {
    if (before[at] !== 'b') assert.equal(taskOf(source, without), before[at])
  })
})

test('source-hash keeps a client on a task whose node is degraded', () => {
  const healthy = ['a', 'b', 'c'].map((task) => endpoint(task))
  const own = pickHost(request(healthy, { balance: 'source-hash' }))?.task
  const degraded = healthy.map(({ task }) => endpoint(task, { preferred: task !== own }))
  assert.equal(pickHost(request(degraded, { balance: 'source-hash' }))?.task, own)
})

test('error statuses move requests within the preferred node or site, and not away from it', () => {
  const pick = (prefer: RouteOptions['prefer'], endpoints: readonly Endpoint[]): unknown => {
    const picker = new HostPicker({ costOf: () => 0 }, new SeededRandom(1))
    const hasSites = endpoints.some(({ isOffSite }) => isOffSite)
    picker.begin(localNode, { prefer, balance: 'p2c' }, hasSites)
    for (const each of endpoints) picker.offer(each, each.task === 'failing' ? 'error' : null)
    return picker.pick('', 0)?.task
  }
  const failing = endpoint('failing', { node: localNode })
  assert.equal(pick('any', [failing, endpoint('far')]), 'far')
  assert.equal(pick('local', [failing, endpoint('far')]), 'failing')
  assert.equal(pick('any', [failing, endpoint('far', { isOffSite: true })]), 'failing')
  assert.equal(pick('local', [failing, endpoint('near', { node: localNode })]), 'near')
})
