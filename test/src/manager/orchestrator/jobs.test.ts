import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import type { JobStatus, ServiceSpec, TaskSpec, TaskState } from '#model/docker.ts'
import { problemsOfJob } from '#model/jobs/job-problems.ts'
import { runsOf } from '#model/jobs/job.ts'
import type { TaskView } from '#model/task.ts'
import { explainPending } from '#manager/orchestrator/dry-run/dry-run.ts'
import { initialLeaderState } from '#manager/orchestrator/lost-nodes.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

const minuteMs = 60_000

const template = (fields: Partial<TaskSpec> = {}): TaskSpec => ({
  ContainerSpec: { Image: 'job' },
  ...fields,
})

const replicated = (TotalCompletions = 1, MaxConcurrent = 1): Partial<ServiceSpec> => ({
  Mode: { ReplicatedJob: { TotalCompletions, MaxConcurrent } },
})

const globalJob: Partial<ServiceSpec> = { Mode: { GlobalJob: {} } }

/** Two nodes and the converged service `job`. The clock is at 2024-01-01T00:00:30Z. */
function start(spec: Partial<ServiceSpec>): FakeCluster {
  const cluster = new FakeCluster()
  cluster.nowMs = Date.UTC(2024, 0, 1, 0, 0, 30)
  cluster.addNode('n1')
  cluster.addNode('n2')
  cluster.addService('job', { TaskTemplate: template(), ...spec })
  cluster.converge()
  return cluster
}

function statusOf(cluster: FakeCluster): JobStatus {
  const status = cluster.service('job').body.JobStatus
  assert.ok(status)
  return status
}

const statesOf = (cluster: FakeCluster): string[] =>
  runsOf(statusOf(cluster)).map(({ State }) => State)

function end(cluster: FakeCluster, state: TaskState, tasks: TaskView[] = cluster.running): void {
  for (const task of tasks) cluster.report(task, state)
  wait(cluster, 1)
}

function wait(cluster: FakeCluster, ms: number): void {
  cluster.advance(ms)
  cluster.converge()
}

/** Lets the leader give up on a node. */
function lose(cluster: FakeCluster, node: string): void {
  cluster.setMember(node, 'dead')
  for (const ms of [0, minuteMs, minuteMs]) wait(cluster, ms)
}

const nameOf = (task: TaskView | undefined): string => (task?.node === idOf('n1') ? 'n1' : 'n2')

describe('a replicated job', () => {
  test('runs each slot to completion once, with a limited number at a time', () => {
    const cluster = start(replicated(5, 2))
    const batches: number[][] = []
    while (statusOf(cluster).State === 'running' && batches.length < 9) {
      batches.push(cluster.running.map(({ slot }) => slot).sort((left, right) => left - right))
      end(cluster, 'complete')
    }
    assert.deepEqual(batches, [[1, 2], [3, 4], [5]])
    wait(cluster, minuteMs)
    assert.deepEqual([statusOf(cluster).State, cluster.tasks.length], ['completed', 5])
  })

  test('without completions is complete at once, and runs when it is scaled', () => {
    const cluster = start(replicated(0, 0))
    assert.equal(statusOf(cluster).State, 'completed')
    cluster.patchSpec('job', replicated(2, 0))
    cluster.converge()
    assert.equal(cluster.running.length, 2)
  })

  test('retries a failed task after the default delay, until it completes', () => {
    const cluster = start(replicated())
    end(cluster, 'failed')
    assert.deepEqual([cluster.running.length, statusOf(cluster).State], [0, 'running'])
    wait(cluster, 5000)
    end(cluster, 'complete')
    assert.deepEqual([statusOf(cluster).State, cluster.tasks.length], ['completed', 2])
  })

  test('fails after three tasks with two attempts, and stays failed', () => {
    const RestartPolicy = { MaxAttempts: 2, Delay: 0 }
    const cluster = start({ ...replicated(), TaskTemplate: template({ RestartPolicy }) })
    for (let attempt = 0; attempt < 5; attempt++) end(cluster, 'failed')
    const { State, Message } = statusOf(cluster)
    assert.deepEqual([State, Message], ['failed', 'task: non-zero exit (1)'])
    assert.equal(cluster.tasks.length, 3)
  })

  test('runs its other slots after one has failed for good, and then fails', () => {
    const TaskTemplate = template({ RestartPolicy: { Condition: 'none' } })
    const cluster = start({ ...replicated(2), TaskTemplate })
    end(cluster, 'failed')
    assert.equal(statusOf(cluster).State, 'running')
    end(cluster, 'complete')
    assert.equal(statusOf(cluster).Message, '1 of 2 tasks failed; task: non-zero exit (1)')
  })

  test('runs again after any update, once the task of the replaced run has stopped', () => {
    const cluster = start(replicated())
    cluster.advance(1)
    cluster.patchSpec('job', { Labels: { a: 'b' } })
    cluster.pass()
    assert.deepEqual(
      cluster.tasks.map(({ desired }) => desired),
      ['shutdown', 'ready'],
    )
    cluster.converge()
    assert.deepEqual(
      cluster.running.map(({ body }) => body.JobIteration),
      [{ Index: 1 }],
    )
    assert.deepEqual(statesOf(cluster), ['running', 'replaced'])
  })

  test('keeps a bounded history, also of slots that it no longer has', () => {
    const cluster = start(replicated(3, 3))
    for (let run = 0; run < 20; run++) {
      end(cluster, 'complete')
      cluster.patchSpec('job', replicated(2, 2))
      cluster.converge()
    }
    assert.deepEqual([cluster.tasks.length, statesOf(cluster).length], [10, 10])
  })

  test('leaves a drained node without using up an attempt', () => {
    const TaskTemplate = template({ RestartPolicy: { Condition: 'none' } })
    const cluster = start({ ...replicated(), TaskTemplate })
    const node = nameOf(cluster.running[0])
    cluster.setAvailability(node, 'drain')
    wait(cluster, 1)
    assert.deepEqual(cluster.running.map(nameOf), [node === 'n1' ? 'n2' : 'n1'])
  })

  test('stops a task whose constraint no longer holds, and its successor waits for a node', () => {
    const Placement = { Constraints: ['node.labels.disk==ssd'] }
    const TaskTemplate = template({ Placement, RestartPolicy: { Condition: 'none' } })
    const cluster = start({ ...replicated(), TaskTemplate })
    for (const [labels, states] of [
      [{ disk: 'ssd' }, ['running']],
      [{}, ['pending']],
      [{ disk: 'ssd' }, ['running']],
    ] as const) {
      cluster.setLabels('n2', labels)
      wait(cluster, 1)
      assert.deepEqual(
        cluster.runnable.map(({ state }) => state),
        states,
      )
    }
  })

  test('treats the restart condition any as on-failure', () => {
    const TaskTemplate = template({ RestartPolicy: { Condition: 'any' } })
    const cluster = start({ ...replicated(), TaskTemplate })
    end(cluster, 'failed')
    wait(cluster, minuteMs)
    end(cluster, 'complete')
    wait(cluster, minuteMs)
    assert.deepEqual(cluster.tasks.map(({ state }) => state).sort(), ['complete', 'failed'])
  })

  test('leaves a lost node, and stops the successor if that node reports the completion', () => {
    const cluster = start(replicated())
    const [first] = cluster.running
    assert.ok(first)
    lose(cluster, nameOf(first))
    assert.equal(cluster.running.length, 1)
    assert.notEqual(cluster.running[0]?.node, first.node)
    cluster.setMember(nameOf(first), 'alive')
    end(cluster, 'complete', [first])
    assert.deepEqual([statusOf(cluster).State, cluster.runnable], ['completed', []])
  })
})

describe('a global job', () => {
  test('completes once on each node, and reaches a node that comes later', () => {
    const cluster = start(globalJob)
    assert.deepEqual(cluster.running.map(nameOf).sort(), ['n1', 'n2'])
    end(cluster, 'complete')
    assert.equal(statusOf(cluster).State, 'completed')
    cluster.addNode('n3')
    cluster.converge()
    assert.deepEqual(
      cluster.running.map(({ node }) => node),
      [idOf('n3')],
    )
    assert.deepEqual(statesOf(cluster), ['running'])
    end(cluster, 'complete')
    assert.deepEqual([statusOf(cluster).State, cluster.tasks.length], ['completed', 3])
  })

  test('explains that no node qualifies, and runs on one that gains the label', () => {
    const Placement = { Constraints: ['node.labels.disk==ssd'] }
    const cluster = start({ ...globalJob, TaskTemplate: template({ Placement }) })
    assert.match(explainPending(cluster.view, cluster.service('job'))?.lines[0]?.text ?? '', /ssd/)
    assert.equal(statusOf(cluster).State, 'running')
    cluster.setLabels('n2', { disk: 'ssd' })
    cluster.converge()
    assert.deepEqual(cluster.running.map(nameOf), ['n2'])
  })

  for (const [how, remove] of Object.entries({
    drained: (cluster: FakeCluster) => cluster.setAvailability('n2', 'drain'),
    lost: (cluster: FakeCluster) => lose(cluster, 'n2'),
    removed: (cluster: FakeCluster) => cluster.remove('node', idOf('n2')),
  })) {
    test(`completes without a node that is ${how}, and reports that`, () => {
      const cluster = start(globalJob)
      remove(cluster)
      wait(cluster, 1)
      assert.deepEqual(cluster.running.map(nameOf), ['n1'])
      end(cluster, 'complete')
      assert.equal(statusOf(cluster).State, 'completed')
      assert.match(statusOf(cluster).Message ?? '', /drained, lost/)
    })
  }

  test('counts attempts for each node', () => {
    const RestartPolicy = { MaxAttempts: 1, Delay: 0 }
    const cluster = start({ ...globalJob, TaskTemplate: template({ RestartPolicy }) })
    for (let attempt = 0; attempt < 4; attempt++) end(cluster, 'failed')
    assert.deepEqual([statusOf(cluster).State, cluster.tasks.length], ['failed', 4])
  })
})

const everyMinute = (options: Record<string, string> = {}): Partial<ServiceSpec> => ({
  ...replicated(),
  Labels: { 'mesh.job.schedule': '* * * * *', ...options },
})

describe('a scheduled job', () => {
  test('runs at its time, and not when it is created or updated', () => {
    const cluster = start(everyMinute())
    cluster.setImage('job', 'job:2')
    wait(cluster, 29_999)
    assert.deepEqual([statusOf(cluster).State, cluster.tasks], ['scheduled', []])
    assert.equal(cluster.lastPass?.requeueAtMs, Date.UTC(2024, 0, 1, 0, 1))
    wait(cluster, 1)
    const [task] = cluster.running
    cluster.setImage('job', 'job:3')
    cluster.converge()
    assert.deepEqual(
      cluster.running.map(({ id, spec }) => [id, spec.image]),
      [[task?.id, 'job:2']],
    )
  })

  test('runs at once when an update is forced, and not when the schedule is removed', () => {
    const cluster = start(everyMinute())
    cluster.patchSpec('job', { TaskTemplate: template({ ForceUpdate: 1 }) })
    cluster.converge()
    end(cluster, 'complete')
    cluster.patchSpec('job', { Labels: {} })
    wait(cluster, 5 * minuteMs)
    assert.deepEqual(
      [statesOf(cluster), statusOf(cluster).NextExecution],
      [['completed'], undefined],
    )
  })

  test('replaces a task that fits no node when an update corrects the spec', () => {
    const Resources = { Reservations: { NanoCPUs: 99e9 } }
    const cluster = start({ ...everyMinute(), TaskTemplate: template({ Resources }) })
    wait(cluster, 30_000)
    assert.deepEqual(
      cluster.tasks.map(({ state }) => state),
      ['pending'],
    )
    cluster.patchSpec('job', { TaskTemplate: template() })
    cluster.converge()
    assert.deepEqual([cluster.running.length, statesOf(cluster)], [1, ['running']])
  })

  test('is not started again by a new leader whose clock is behind', () => {
    const cluster = start(everyMinute())
    wait(cluster, 30_000)
    end(cluster, 'complete')
    cluster.leaderState = initialLeaderState
    wait(cluster, -20_000)
    wait(cluster, 40_000)
    assert.deepEqual(statesOf(cluster), ['completed'])
  })

  for (const [policy, states, running] of [
    ['forbid', ['running'], 1],
    ['replace', ['running', 'replaced'], 1],
    ['allow', ['running', 'running'], 2],
  ] as const) {
    test(`with the policy ${policy}, a second run leaves the states ${states.join(', ')}`, () => {
      const cluster = start(everyMinute({ 'mesh.job.concurrency': policy }))
      wait(cluster, minuteMs)
      wait(cluster, minuteMs)
      assert.deepEqual([statesOf(cluster), cluster.running.length], [states, running])
      assert.equal(statusOf(cluster).Skipped?.Count, policy === 'forbid' ? 1 : undefined)
    })
  }

  test('lets at most ten runs overlap, and records the outcome of each', () => {
    const cluster = start(everyMinute({ 'mesh.job.concurrency': 'allow' }))
    for (let run = 0; run < 12; run++) wait(cluster, minuteMs)
    assert.deepEqual([cluster.running.length, statusOf(cluster).Skipped?.Count], [10, 2])
    end(cluster, 'complete')
    assert.deepEqual(statesOf(cluster), Array(10).fill('completed'))
    assert.equal(cluster.tasks.length, 5)
  })

  for (const [rule, runs] of [
    ['run', 1],
    ['skip', 0],
  ] as const) {
    test(`with the rule ${rule}, three missed times start ${runs} runs`, () => {
      const cluster = start(
        everyMinute({ 'mesh.job.schedule': '@hourly', 'mesh.job.missed': rule }),
      )
      wait(cluster, 190 * minuteMs)
      end(cluster, 'complete')
      assert.equal(statesOf(cluster).length, runs)
      assert.equal(Date.parse(statusOf(cluster).NextExecution ?? ''), Date.UTC(2024, 0, 1, 4))
      wait(cluster, 50 * minuteMs)
      assert.equal(cluster.running.length, 1)
    })
  }

  test('in global mode does not run between its times for a node that comes later', () => {
    const cluster = start({ ...everyMinute(), ...globalJob })
    wait(cluster, 30_000)
    end(cluster, 'complete')
    cluster.addNode('n3')
    cluster.converge()
    assert.equal(cluster.running.length, 0)
    wait(cluster, minuteMs)
    assert.equal(cluster.running.length, 3)
  })
})

const minutely = (labels: Readonly<Record<string, string>> = {}): Partial<ServiceSpec> => ({
  ...replicated(),
  Labels: { 'mesh.job.schedule': '* * * * *', ...labels },
})

function problemsOf(cluster: FakeCluster): string[] {
  const problems = problemsOfJob(cluster.catalog, cluster.service('job'), cluster.nowMs) ?? {}
  return Object.entries(problems).flatMap(([kind, text]) => (text === null ? [] : kind))
}

describe('a wrong clock', () => {
  test('that was ahead delays neither the schedule nor the time limit', () => {
    const cluster = start(minutely({ 'mesh.job.timeout': '10s' }))
    const monthMs = 30 * 24 * 60 * minuteMs
    wait(cluster, monthMs)
    wait(cluster, -monthMs)
    assert.equal(statusOf(cluster).NextExecution, '2024-01-01T00:01:00.000Z')
    wait(cluster, 10_000)
    wait(cluster, 20_000)
    assert.deepEqual(statesOf(cluster), ['running', 'failed'])
  })

  test('that is a little behind that of the last leader repeats no run', () => {
    const cluster = start(minutely())
    wait(cluster, 30_000)
    end(cluster, 'complete')
    for (const ms of [-5000, 10_000]) wait(cluster, ms)
    assert.deepEqual(statesOf(cluster), ['completed'])
  })
})

describe('mesh.job.timeout', () => {
  const Labels = { 'mesh.job.timeout': '1m' }

  for (const mode of [replicated(), globalJob]) {
    test(`fails a run of a ${Object.keys(mode.Mode ?? {}).join()} and stops its tasks for good`, () => {
      const cluster = start({ ...mode, Labels })
      wait(cluster, minuteMs - 1)
      assert.equal(statusOf(cluster).State, 'running')
      for (const ms of [1, minuteMs]) wait(cluster, ms)
      const { State, Message } = statusOf(cluster)
      assert.deepEqual([State, Message], ['failed', 'timed out after 1m (mesh.job.timeout)'])
      assert.deepEqual(cluster.runnable, [])
    })
  }

  test('begins again under a leader whose clock is ahead', () => {
    const cluster = start({ ...replicated(), Labels })
    cluster.leaderState = initialLeaderState
    for (const ms of [120 * minuteMs, minuteMs - 1]) wait(cluster, ms)
    assert.equal(statusOf(cluster).State, 'running')
    wait(cluster, 1)
    assert.equal(statusOf(cluster).State, 'failed')
  })

  test('begins again when a global job goes on for a later node', () => {
    const cluster = start({ ...globalJob, Labels })
    end(cluster, 'complete')
    cluster.addNode('n3')
    for (const ms of [10 * minuteMs, minuteMs - 1]) wait(cluster, ms)
    assert.equal(cluster.running.length, 1)
    wait(cluster, 1)
    assert.equal(statusOf(cluster).State, 'failed')
  })
})

describe('the problems of a job', () => {
  test('are a skipped run until one starts, and a failed run until one completes', () => {
    const cluster = start(minutely({ 'mesh.job.timeout': '90s' }))
    const problems = [30_000, minuteMs, 30_000, 30_000].map((ms) => {
      wait(cluster, ms)
      return problemsOf(cluster)
    })
    assert.deepEqual(problems, [[], ['skipped'], ['failed', 'skipped'], ['failed']])
    end(cluster, 'complete')
    assert.deepEqual(problemsOf(cluster), [])
  })

  test('are a run that is overdue, without a leader or without a node', () => {
    const Placement = { Constraints: ['node.hostname==none'] }
    const cluster = start({ ...minutely(), TaskTemplate: template({ Placement }) })
    cluster.advance(2 * minuteMs)
    assert.deepEqual(problemsOf(cluster), ['overdue'])
    wait(cluster, 0)
    assert.deepEqual(problemsOf(cluster), [])
    wait(cluster, 2 * minuteMs)
    assert.deepEqual(problemsOf(cluster), ['overdue', 'skipped'])
  })

  test('are retries without end', () => {
    const cluster = start(replicated())
    const problems = [1, 2, 3].map(() => {
      end(cluster, 'failed')
      wait(cluster, 5000)
      return problemsOf(cluster)
    })
    assert.deepEqual(problems, [[], [], ['failed']])
  })
})
