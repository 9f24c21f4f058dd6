import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ApiService, ApiTask } from '#model/responses/objects.ts'
import { progressOf, type ServiceProgress } from '#clients/meshctl/output/progress.ts'

const meta = { Version: { Index: 1 }, UpdatedAt: '', SpecVersion: { Index: 1 } }

function serviceOf(replicas: number, condition: 'any' | 'none' = 'any'): ApiService {
  const TaskTemplate = { ContainerSpec: { Image: 'i' }, RestartPolicy: { Condition: condition } }
  const Mode = { Replicated: { Replicas: replicas } }
  const Spec = { Name: 'web', TaskTemplate, Mode }
  const status = { Endpoint: {}, ServiceStatus: undefined, UpdateStatus: undefined }
  return { ...meta, ...status, ID: 's', CreatedAt: '', Spec }
}

function taskOf(
  slot: number,
  state: ApiTask['Status']['State'],
  more: Partial<ApiTask> = {},
): ApiTask {
  return {
    ...meta,
    ID: `${slot}-${state}`,
    CreatedAt: '2026-01-01T00:00:00Z',
    ServiceID: 's',
    ServiceName: 'web',
    Slot: slot,
    NodeID: 'n',
    Generation: 1,
    NetworksAttachments: undefined,
    Volumes: null,
    Spec: { ContainerSpec: { Image: 'i' } },
    Status: { State: state, Timestamp: '' },
    DesiredState: ['failed', 'complete', 'shutdown'].includes(state) ? 'shutdown' : 'running',
    ...more,
  }
}

/** Computes the progress as if all tasks were up to date. */
const progressWith = (service: ApiService, tasks: readonly ApiTask[]): ServiceProgress =>
  progressOf(service, tasks, new Set(tasks.map(({ ID }) => ID)))

test('counts one task per slot, preferring the one that is meant to run', () => {
  const failed = taskOf(1, 'failed', { CreatedAt: '2026-01-02T00:00:00Z' })
  const progress = progressWith(serviceOf(2), [failed, taskOf(1, 'running'), taskOf(2, 'starting')])
  assert.equal(progress.running, 1)
  assert.deepEqual(
    progress.tasks.map(({ Status }) => Status.State),
    ['running', 'starting'],
  )
  assert.equal(progress.isDone, false)
  const all = [taskOf(1, 'running'), taskOf(2, 'running')]
  assert.equal(progressWith(serviceOf(2), all).isDone, true)
  assert.equal(progressWith(serviceOf(1), all).isDone, false, 'a surplus task is still running')
})

test('does not wait for the replica of a lost node that fits nowhere, unless no other runs', () => {
  const { NodeID: _, ...unplaced } = taskOf(1, 'pending')
  const lost = taskOf(1, 'running', { IsLost: true })
  const other = taskOf(2, 'running')
  assert.equal(progressWith(serviceOf(2), [lost, unplaced, other]).isDone, true)
  assert.equal(progressWith(serviceOf(2), [lost, taskOf(1, 'starting'), other]).isDone, false)
  assert.equal(progressWith(serviceOf(2), [unplaced, other]).isDone, false)
  assert.equal(progressWith(serviceOf(1), [lost, unplaced]).isDone, false)
})

test('does not count a task that is out of date', () => {
  const tasks = [taskOf(1, 'running'), taskOf(2, 'running')]
  const { running, isDone } = progressOf(serviceOf(2), tasks, new Set(['1-running']))
  assert.deepEqual({ running, isDone }, { running: 1, isDone: false })
})

test('a completed task is done, and a failed one without restarts ends the wait', () => {
  assert.equal(progressWith(serviceOf(1, 'none'), [taskOf(1, 'complete')]).isDone, true)
  const broken = progressWith(serviceOf(1, 'none'), [taskOf(1, 'failed')])
  assert.deepEqual([broken.isDone, broken.hasFailedPermanently], [false, true])
  assert.equal(progressWith(serviceOf(1), [taskOf(1, 'failed')]).hasFailedPermanently, false)
})
