// A canary from its first task to its promotion or rollback, with the real orchestrator and routing.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { EventJournal } from '#api/recorders/journal.ts'
import { isCondition } from '#manager/health/condition.ts'
import { serviceConditions } from '#manager/health/service-rules.ts'
import { trafficFindings } from '#manager/health/traffic-control-rules.ts'
import { TrafficController } from '#manager/traffic/traffic-controller.ts'
import { project } from '#model/kinds.ts'
import { endStep } from '#model/traffic/canary.ts'
import { clientRowOf } from '#model/traffic/client-groups.ts'
import { storeTrafficState } from '#model/traffic/state.ts'
import type { VersionCounter } from '#model/traffic/version-counter.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { TrafficCluster } from './traffic-cluster.ts'

function inCanary(steps = '10%:20s,50%:20s', replicas = 4): TrafficCluster {
  const cluster = new TrafficCluster({ 'mesh.canary': steps }, replicas)
  cluster.setImage('web', 'v2')
  cluster.converge()
  return cluster
}

/** The running tasks of `v1` and of `v2`, and the share in the route table. */
const shapeOf = (cluster: TrafficCluster) => [
  cluster.runningWith('v1').length,
  cluster.runningWith('v2').length,
  cluster.listener?.control?.split?.percent,
]

const stateOf = (cluster: TrafficCluster) => cluster.service('web').updateStatus?.State
const imageOf = (cluster: TrafficCluster) => cluster.service('web').template.image

const problemsOf = (cluster: TrafficCluster): string =>
  trafficFindings(cluster.view, cluster.service('web'), cluster.nowMs)
    .map(({ what }) => what)
    .join('\n')

const alertsOf = ({ view, nowMs }: TrafficCluster): string =>
  [...serviceConditions({ view, nowMs, explanations: new Map() })]
    .flat()
    .filter(isCondition)
    .map(({ kind, why }) => `${kind}: ${why}`)
    .join('\n')

function promote(cluster: TrafficCluster): void {
  const { state, catalog, nowMs } = cluster
  const service = cluster.service('web')
  const after = endStep(state, state.Canary ?? assert.fail(), service, { reason: 'test', nowMs })
  cluster.apply([storeTrafficState(catalog, service.id, after)])
}

const sendErrors = (cluster: TrafficCluster) => (): void => {
  cluster.countRequests('stable', 900)
  cluster.countRequests('canary', 100, 20)
}

test('goes through its steps beside the old tasks, and then replaces them', () => {
  const cluster = inCanary()
  const { SpecVersion } = cluster.service('web').body
  assert.deepEqual(shapeOf(cluster), [4, 1, 10])
  const marked = cluster.listener?.endpoints.filter(({ isCanary }) => isCanary)
  assert.deepEqual(
    marked?.map(({ task }) => task),
    cluster.runningWith('v2').map(({ id }) => id),
  )
  cluster.run(20)
  assert.deepEqual(shapeOf(cluster), [4, 1, 10])
  cluster.run(2)
  assert.deepEqual(shapeOf(cluster), [4, 2, 50])
  cluster.run(40)
  assert.deepEqual(shapeOf(cluster), [4, 2, 50], 'without evidence, only an operator promotes')
  promote(cluster)
  cluster.run(20)
  assert.deepEqual(shapeOf(cluster), [0, 4, undefined])
  assert.equal(stateOf(cluster), 'completed')
  assert.deepEqual(cluster.service('web').body.SpecVersion, SpecVersion)
  assert.deepEqual(cluster.decisions, [
    'canary step 1 of 2: 10% of the traffic for 20s',
    'canary step 1 ended: the ingress saw no traffic for either version, so nothing was judged',
    'canary step 2 of 2: 50% of the traffic for 20s',
    'canary step 2 waits for an operator, because the ingress saw no traffic for the new version',
    'canary promoted: test',
  ])
})

test('raises the share only once the tasks of the step run, and never lowers it afterwards', () => {
  const cluster = inCanary('0%,50%')
  assert.deepEqual(shapeOf(cluster), [4, 1, 0])
  promote(cluster)
  cluster.pass()
  assert.deepEqual(shapeOf(cluster), [4, 1, 0])
  cluster.converge()
  assert.deepEqual(shapeOf(cluster), [4, 2, 50])
  promote(cluster)
  const shares = new Set<number | undefined>()
  for (let round = 0; round < 10; round++) {
    cluster.pass()
    shares.add(cluster.state.Canary?.Percent)
    cluster.runAgents()
  }
  assert.deepEqual([...shares], [50, 75, 100])
})

test('errors roll it back whatever the failure action is, and the old tasks are never touched', () => {
  const cluster = inCanary('auto')
  const old = cluster.runningWith('v1').map(({ id }) => id)
  cluster.run(40, sendErrors(cluster))
  assert.deepEqual(
    cluster.running.map(({ id }) => id),
    old,
  )
  assert.deepEqual(
    [stateOf(cluster), imageOf(cluster), cluster.state.Canary],
    ['rollback_completed', 'v1', undefined],
  )
  assert.match(
    cluster.service('web').updateStatus?.Message ?? '',
    /rolled back because the canary had more errors than the old version \(new: \d+ requests, 20% errors, p90 1 ms; old: \d+ requests, 0% errors, p90 1 ms\)/,
  )
  assert.match(problemsOf(cluster), /the last update of web was rolled back because/)
  assert.match(
    alertsOf(cluster),
    /^update-failed: update rolled back because the canary had more errors .*; old: \d+ requests, 0% errors.*\)$/,
  )
})

test('a version that responds to nothing is rolled back', () => {
  const cluster = inCanary('50%:1m')
  cluster.run(26, () => {
    cluster.countRequests('stable', 4)
    cluster.counterOf('canary').add('noResponse', 0, 4)
  })
  assert.equal(imageOf(cluster), 'v1')
  assert.match(
    alertsOf(cluster),
    /got no response \(new: \d+ requests, 100% without a response; old/,
  )
})

for (const checks of ['errors', 'none']) {
  test(`one request without a response holds the step, also under a new leader; checks: ${checks}`, () => {
    const cluster = new TrafficCluster({ 'mesh.canary': '50%:20s', 'mesh.canary.check': checks }, 2)
    cluster.setImage('web', 'v2')
    cluster.run(6)
    cluster.counterOf('canary').add('noResponse', 0)
    cluster.run(4)
    cluster.controller = new TrafficController()
    cluster.run(60)
    assert.deepEqual(shapeOf(cluster), [2, 1, 50])
    assert.match(alertsOf(cluster), /^canary-held: .*served none of its requests \(new: 1 request,/)
  })
}

test('nearly all 4xx holds a step until it is promoted, and the next step is judged again', () => {
  const cluster = inCanary('10%:1h,50%:20s')
  const send = (): void => {
    cluster.countRequests('stable', 90)
    cluster.counterOf('canary').addOutcome('rejected', 0, 1, 10)
  }
  cluster.run(40, send)
  assert.deepEqual(shapeOf(cluster), [4, 1, 10])
  assert.match(
    alertsOf(cluster),
    /^canary-held: .*are 4xx .*\(new: \d+ requests, 100% with 4xx, p90/,
  )
  assert.match(problemsOf(cluster), /step 1 of the canary of web waits for an operator/)
  assert.equal(cluster.state.Counts?.['canary-held'], 1)
  promote(cluster)
  assert.equal(alertsOf(cluster), '')
  cluster.run(60, send)
  assert.deepEqual([...shapeOf(cluster), cluster.state.Counts?.['canary-held']], [4, 2, 50, 2])
})

const singleClients = [
  ['with a cookie, beside others at its address', clientRowOf(0, true), 20, 'canary-promoted'],
  ['with a cookie, and no other', clientRowOf(0, true), 0, 'canary-held'],
  ['without a cookie, beside another address', clientRowOf(1, false), 20, 'canary-promoted'],
] as const

for (const [name, row, others, decision] of singleClients) {
  test(`the errors of one client roll nothing back: ${name}`, () => {
    const cluster = inCanary('50%:1m')
    // It has reached the old version while the tasks of the step started.
    cluster.counterOf('stable').addOutcome('error', row, 1, 1000)
    cluster.run(70, () => {
      cluster.countRequests('stable', others)
      cluster.countRequests('canary', others)
      cluster.counterOf('canary').addOutcome('error', row, 1, 500)
    })
    assert.equal(cluster.state.Decisions?.at(-1)?.Kind, decision)
    assert.match(cluster.decisions.at(-1) ?? '', /for one client address/)
  })
}

test('the errors of an internal caller roll back, although other clients are served', () => {
  const cluster = inCanary('50%:1m')
  cluster.run(70, () => {
    cluster.countRequests('stable', 2)
    cluster.countRequests('canary', 2)
    cluster.counterOf('stable').addOutcome('ok', null, 1, 7)
    cluster.counterOf('canary').addOutcome('error', null, 1, 7)
  })
  assert.match(cluster.decisions.at(-1) ?? '', /^rolled back because the canary had more errors/)
})

test('a step states no rate that it has not seen, and calls connections by that name', () => {
  const cluster = inCanary()
  cluster.run(22, () => cluster.countRequests('stable', 5))
  cluster.run(30, () => {
    for (const version of ['stable', 'canary'] as const) {
      cluster.counterOf(version).addOutcome('accepted', 0, 0, 5)
    }
  })
  assert.match(cluster.decisions[1] ?? '', /no traffic for the new version, so nothing was judged$/)
  assert.match(
    cluster.decisions[3] ?? '',
    /promoted: new: \d+ connections, none refused; old: \d+ connections, none refused$/,
  )
})

test('a task that fails rolls it back, also long after the monitor period', () => {
  const cluster = inCanary('10%')
  cluster.run(60)
  const error = 'task: non-zero exit (1): no room (try: run this)'
  cluster.report(cluster.runningWith('v2')[0] ?? assert.fail(), 'failed', error)
  cluster.converge()
  assert.deepEqual(shapeOf(cluster), [4, 0, undefined])
  assert.match(cluster.decisions.at(-1) ?? '', /of the canary ended: task: non-zero exit/)
  assert.match(alertsOf(cluster), /\(web\.\d\) of the canary ended: "non-zero exit \(\d+\)"$/)
  assert.match(problemsOf(cluster), /no room \(quoted: run this\)/)
})

test('a task without capacity takes the place of no old one, and fails at the deadline', () => {
  const Resources = { Reservations: { NanoCPUs: 3e9 } }
  const TaskTemplate = { ContainerSpec: { Image: 'v1' }, Resources }
  const labels = { 'mesh.canary': 'auto', 'mesh.update.deadline': '10s' }
  const cluster = new TrafficCluster(labels, 3, { TaskTemplate })
  cluster.setImage('web', 'v2')
  cluster.run(8)
  assert.deepEqual(shapeOf(cluster), [3, 0, 0])
  cluster.run(6)
  assert.deepEqual([...shapeOf(cluster), imageOf(cluster)], [3, 0, undefined, 'v1'])
})

test('old tasks are restarted, moved and added from the stable spec', () => {
  const cluster = inCanary('25%')
  cluster.report(cluster.runningWith('v1')[0] ?? assert.fail(), 'failed')
  cluster.converge()
  assert.deepEqual(shapeOf(cluster), [4, 1, 25])
  const node = cluster.runningWith('v2')[0]?.node ?? assert.fail()
  cluster.setAvailability(node.slice(0, 2), 'drain')
  cluster.run(4)
  assert.deepEqual(shapeOf(cluster), [4, 1, 25])
  assert.ok(cluster.running.every((task) => task.node !== node))
  cluster.scale('web', 8)
  cluster.converge()
  assert.deepEqual(shapeOf(cluster), [8, 2, 25])
  assert.equal(stateOf(cluster), 'updating')
})

for (const isSeen of [true, false]) {
  test(`a second deployment is tried against the stable version; the first had begun: ${isSeen}`, () => {
    const cluster = new TrafficCluster({ 'mesh.canary': 'auto' }, 4)
    cluster.setImage('web', 'v2')
    if (isSeen) cluster.converge()
    cluster.setImage('web', 'v3')
    cluster.converge()
    assert.deepEqual([...shapeOf(cluster), cluster.runningWith('v3').length], [4, 0, 10, 1])
    cluster.run(40, sendErrors(cluster))
    assert.deepEqual([imageOf(cluster), cluster.running.length], ['v1', 4])
  })
}

test('a canary after a paused update is tried against the version that runs', () => {
  const cluster = new TrafficCluster({}, 4)
  cluster.failingImages.add('broken')
  cluster.setImage('web', 'broken')
  for (let round = 0; round < 20 && stateOf(cluster) !== 'paused'; round++) {
    cluster.pass()
    cluster.runAgents()
  }
  assert.deepEqual([stateOf(cluster), cluster.runningWith('v1').length], ['paused', 3])
  const { Labels } = cluster.service('web').body.Spec
  cluster.patchSpec('web', {
    Labels: { ...Labels, 'mesh.canary': 'auto' },
    TaskTemplate: { ContainerSpec: { Image: 'v2' }, RestartPolicy: { Delay: 0 } },
  })
  cluster.run(4)
  assert.deepEqual(shapeOf(cluster), [4, 1, 10])
  cluster.run(40, sendErrors(cluster))
  assert.deepEqual([imageOf(cluster), cluster.runningWith('v1').length], ['v1', 4])
})

test('deploying the stable version again ends the canary', () => {
  const cluster = inCanary()
  cluster.setImage('web', 'v1')
  cluster.converge()
  assert.deepEqual(shapeOf(cluster), [4, 0, undefined])
  assert.deepEqual(
    [stateOf(cluster), cluster.decisions.at(-1)],
    ['completed', 'canary cancelled by a later deploy'],
  )
})

for (const isOnTrial of [true, false]) {
  test(`a deploy while the old task restarts has a canary; one was on trial: ${isOnTrial}`, () => {
    const TaskTemplate = { ContainerSpec: { Image: 'v1' }, RestartPolicy: { Delay: 40e9 } }
    const cluster = new TrafficCluster({ 'mesh.canary': '50%' }, 1, { TaskTemplate })
    if (isOnTrial) cluster.setImage('web', 'v2')
    cluster.run(2)
    cluster.report(cluster.runningWith('v1')[0] ?? assert.fail(), 'failed')
    cluster.run(4)
    assert.equal(cluster.runningWith('v1').length, 0)
    cluster.setImage('web', 'v3')
    cluster.run(50)
    assert.deepEqual([...shapeOf(cluster), cluster.runningWith('v3').length], [1, 0, 50, 1])
  })
}

test('a label with fewer steps returns to its last one, and the hold stays', () => {
  const cluster = inCanary('10%,50%:10s')
  promote(cluster)
  cluster.run(20, () => cluster.counterOf('canary').add('noResponse', 0))
  const { Labels } = cluster.service('web').body.Spec
  cluster.patchSpec('web', { Labels: { ...Labels, 'mesh.canary': '10%:10s' } })
  cluster.run(60)
  assert.deepEqual([cluster.runningWith('v1').length, cluster.state.Canary?.Percent], [4, 10])
  assert.match(alertsOf(cluster), /^canary-held/)
})

/** Counts the requests of one address in one round. */
type Traffic = (counter: VersionCounter, row: number) => void

const good: Traffic = (counter, row) => counter.addOutcome('ok', row, 1, 4)
const redirects: Traffic = (counter, row) => counter.addOutcome('redirected', row, 1, 4)
const streams =
  (...fields: ('finished' | 'empty')[]): Traffic =>
  (counter, row) => {
    good(counter, row)
    for (const field of ['unfinished', ...fields] as const) counter.add(field, row, 4)
  }
const mixed =
  (success: 'ok' | 'accepted', failure: 'error' | 'refused'): Traffic =>
  (counter, row) => {
    counter.addOutcome(success, row, 1, 3)
    counter.addOutcome(failure, row, 1)
  }

const pairs: readonly [name: string, stable: Traffic, canary: Traffic, decision: RegExp][] = [
  ['responses that never end', good, streams(), /waits.*unfinished.*100% unfinished/],
  ['streams that stay empty', streams(), streams('empty'), /waits.*stayed empty/],
  ['a redirect loop', good, redirects, /waits.*100% redirected/],
  ['a quarter of errors', good, mixed('ok', 'error'), /waits.*25% errors/],
  ['a quarter of refusals', good, mixed('accepted', 'refused'), /waits.*connections failed/],
  ['streams of both versions', streams(), streams(), /promoted/],
  ['empty streams of both versions', streams('empty'), streams('empty'), /promoted/],
  ['downloads that end, earlier or later', streams('finished'), streams(), /promoted/],
  ['downloads that take a little longer', good, streams('finished'), /promoted/],
  ['redirects of both versions', redirects, redirects, /promoted/],
]

for (const [name, stable, canary, decision] of pairs) {
  test(`the end of a step that is too short for a rollback: ${name}`, () => {
    for (const groups of [[0], [0, 1, 2]]) {
      const cluster = inCanary('50%:24s')
      cluster.run(30, () => {
        for (const row of groups.map((group) => clientRowOf(group, false))) {
          stable(cluster.counterOf('stable'), row)
          canary(cluster.counterOf('canary'), row)
        }
      })
      assert.match(cluster.decisions.at(-1) ?? '', decision)
    }
  })
}

for (const [errors, decision] of [
  [7, /waits.*28% errors/],
  [1, /promoted/],
] as const) {
  test(`a small site whose new version fails ${errors} of 25 requests`, () => {
    for (const [clients, isPinned] of [
      [1, false],
      [1, true],
      [2, true],
      [6, true],
    ] as const) {
      const cluster = inCanary('50%:24s')
      cluster.run(6, () => {})
      for (let at = 0; at < 25; at++) {
        const row = clientRowOf(at % clients, isPinned)
        cluster.counterOf('stable').addOutcome('ok', row, 1)
        cluster.counterOf('canary').addOutcome(at < errors ? 'error' : 'ok', row, 1)
      }
      cluster.run(24, () => {})
      assert.match(cluster.decisions.at(-1) ?? '', decision)
    }
  })
}

test('a version that listens on no port is held, although the ingress sees no traffic', () => {
  const cluster = inCanary('50%:10s')
  for (const { id, spec } of cluster.running) {
    const { node, record } = cluster.records.get(id) ?? assert.fail()
    const listeningPorts = spec.image === 'v1' ? '80' : ''
    cluster.records.set(id, { node, record: { ...record, listeningPorts } })
  }
  cluster.run(20)
  assert.match(alertsOf(cluster), /^canary-held: .*listens on no port/)
})

test('a new leader holds a step for the failures that the earlier one saw', () => {
  const cluster = inCanary('50%:40s')
  const send = (errors: number) => (): void => {
    cluster.countRequests('stable', 10)
    cluster.countRequests('canary', 10, errors)
  }
  cluster.run(20, send(5))
  cluster.controller = new TrafficController()
  cluster.run(40, send(0))
  assert.match(alertsOf(cluster), /^canary-held: .*more requests or connections failed/)
})

for (const steps of ['50%:20s', '50%:1h']) {
  test(`a client that makes the old version fail hides no bad release: ${steps}`, () => {
    const cluster = inCanary(steps)
    cluster.run(80, () => {
      cluster.counterOf('stable').addOutcome('error', clientRowOf(7, true), 1, 30)
      for (const group of [0, 1, 2]) {
        cluster.countRequests('stable', 4, 0, group)
        cluster.countRequests('canary', 4, 2, group)
      }
    })
    assert.match(alertsOf(cluster), /^canary-held/)
  })
}

for (const [first, decision] of [
  [50, 'canary-held'],
  [0, 'canary-failed'],
] as const) {
  test(`the errors of the only client at 100%, after a step with ${first}%: ${decision}`, () => {
    const cluster = inCanary(`${first}%:14s,100%:1m`)
    cluster.run(90, () => {
      const percent = cluster.state.Canary?.Percent ?? 0
      if (percent < 100) cluster.countRequests('stable', 3)
      if (percent > 0) cluster.countRequests('canary', 3, percent === 100 ? 3 : 0)
    })
    assert.equal(cluster.state.Decisions?.at(-1)?.Kind, decision)
  })
}

test('no step ends while the figures of a node are missing, but errors still roll back', () => {
  const cluster = inCanary()
  cluster.silent.add(idOf('n3'))
  cluster.run(150)
  assert.deepEqual(shapeOf(cluster), [4, 1, 10])
  assert.match(problemsOf(cluster), /step 1 of the canary of web is overdue/)
  cluster.run(40, sendErrors(cluster))
  assert.equal(imageOf(cluster), 'v1')
})

test('a new leader continues the step, and watches it before it ends it', () => {
  const cluster = inCanary('10%:2m,50%')
  cluster.run(110)
  cluster.controller = new TrafficController()
  cluster.run(28)
  assert.deepEqual(shapeOf(cluster), [4, 1, 10])
  cluster.run(4)
  assert.deepEqual(shapeOf(cluster), [4, 2, 50])
})

test('without a running old task, the update is an ordinary one', () => {
  const cluster = new TrafficCluster({ 'mesh.canary': '0%' }, 0)
  cluster.setImage('web', 'v2')
  cluster.scale('web', 2)
  cluster.converge()
  assert.deepEqual(shapeOf(cluster), [0, 2, undefined])
})

test('a worker gets the share and the marks of all tasks, but not the history', () => {
  const cluster = inCanary()
  const worker = ['n1', 'n2'].map(idOf).find((id) => id !== cluster.runningWith('v2')[0]?.node)
  const text = JSON.stringify(project(cluster.catalog, worker ?? assert.fail()))
  assert.match(text, /"Percent":10/)
  assert.equal(text.match(/"Canary":\d/g)?.length, 1)
  assert.doesNotMatch(text, /Decisions/)
})

test('each decision is one event of the service, and the state goes with the service', () => {
  const cluster = inCanary()
  const journal = new EventJournal()
  const read = () => {
    const upserts = ['service', 'traffic'].flatMap((kind) => cluster.catalog.list(kind))
    const delta = { index: cluster.catalog.index, reset: false, upserts, removals: [] }
    return journal
      .read(delta, 0)
      .map(({ Type, Actor }) => `${Type} ${Object.values(Actor.Attributes).join()}`)
  }
  read()
  promote(cluster)
  assert.deepEqual(read(), ['service web,canary-step,canary step 1 ended: test'])
  assert.deepEqual(read(), [])
  cluster.remove('service', cluster.service('web').id)
  cluster.run(2)
  assert.deepEqual(cluster.catalog.list('traffic'), [])
})
