import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withEarlyStops } from '#clients/compose/stack/early-stops.ts'
import type { ServiceSpec } from '#model/docker.ts'

interface StepOptions {
  readonly source?: string
  readonly needs?: readonly string[]
  readonly spec?: Partial<ServiceSpec>
  readonly ReadOnly?: boolean
  readonly action?: 'update' | 'keep'
}

/** Builds a step with one mount. A name that begins with `job` is that of an awaited job. */
function stepOf(Name: string, options: StepOptions = {}) {
  const { source: Source = 'data', needs = [], spec, ReadOnly = false, action = 'update' } = options
  const isAwaited = Name.startsWith('job')
  const Type = Source.startsWith('/') ? ('bind' as const) : ('volume' as const)
  const ContainerSpec = { Image: 'app', Mounts: [{ Type, Source, Target: '/data', ReadOnly }] }
  const Mode = isAwaited ? { ReplicatedJob: {} } : { Replicated: { Replicas: 1 } }
  return {
    spec: { Name, Mode, TaskTemplate: { ContainerSpec }, ...spec },
    dependencies: needs.map((service) => ({
      service,
      condition: 'service_started' as const,
      isRequired: true,
    })),
    isAwaited,
    action,
    changes: action === 'keep' ? [] : [{ field: 'Image', kind: 'changed' as const, detail: null }],
  }
}

const plan = (...steps: (ReturnType<typeof stepOf> & { stopsBefore?: readonly string[] })[]) =>
  withEarlyStops(
    steps,
    steps.map(({ spec }) => ({ Spec: spec, ServiceStatus: { RunningTasks: 0 } })),
  )

test('only a single replica that writes to what a job writes stops for it, also if it is unchanged', () => {
  const steps = plan(
    stepOf('needed'),
    stepOf('job', { needs: ['needed'] }),
    stepOf('unchanged', { action: 'keep' }),
    stepOf('reader', { ReadOnly: true }),
    stepOf('elsewhere', { source: 'other' }),
    stepOf('replicas', { spec: { Mode: { Replicated: { Replicas: 2 } } } }),
    stepOf('overlapping', { spec: { UpdateConfig: { Order: 'start-first' } } }),
    stepOf('job-on-folder', { source: '/srv/app/db' }),
    stepOf('above', { source: '/srv/app' }),
  )
  assert.deepEqual(
    steps.flatMap(({ spec, action, stopsBefore }) =>
      stopsBefore ? [[spec.Name, action, stopsBefore]] : [],
    ),
    [
      ['unchanged', 'update', ['job']],
      ['above', 'update', ['job-on-folder']],
    ],
  )
})

test('a script that has ended is not run again for a job', () => {
  const { spec, ...step } = stepOf('script', { action: 'keep' })
  const TaskTemplate = { ...spec.TaskTemplate, RestartPolicy: { Condition: 'on-failure' as const } }
  assert.equal(plan(stepOf('job'), { ...step, spec: { ...spec, TaskTemplate } })[1]?.action, 'keep')
})

test('an updated site stops before its updated database, unless it is to serve through a job', () => {
  const spec = { Labels: { 'mesh.route': 'a.test:80' } }
  const steps = plan(
    stepOf('db', { source: 'rows' }),
    stepOf('job', { source: 'other' }),
    stepOf('site', { spec, needs: ['db'] }),
    stepOf('migrated', { spec, needs: ['db', 'job'] }),
    stepOf('unchanged', { spec, needs: ['db'], action: 'keep' }),
    stepOf('worker', { needs: ['db'] }),
  )
  assert.deepEqual(
    steps.flatMap((it) => (it.stopsBefore ? [[it.spec.Name, it.stopsBefore]] : [])),
    [['site', ['db']]],
  )
})
