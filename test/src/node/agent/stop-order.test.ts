import assert from 'node:assert/strict'
import { test } from 'node:test'
import { dependsOnLabel } from '#model/dependencies.ts'
import { AgentFixture } from './agent-fixture.ts'

for (const stop of ['stopTasks', 'retire'] as const) {
  test(`${stop} leaves a database in service until its application has stopped`, async () => {
    const fixture = new AgentFixture(undefined, {
      specOf: (Name) => ({
        Name,
        Labels: Name === 'app' ? { [dependsOnLabel]: 'db' } : {},
        TaskTemplate: { ContainerSpec: { Image: '' } },
      }),
    })
    await fixture.start()
    for (const name of ['db', 'app']) await fixture.assign(name, { ServiceID: name })
    assert.equal(fixture.agent.stopMs, 2 * (10_000 + 3_000))

    const stopping = fixture.agent[stop]()
    for (const [at, name] of ['app', 'db'].entries()) {
      await fixture.flush()
      assert.deepEqual(
        fixture.drains.slice(at).map(({ taskId }) => taskId),
        [name],
      )
      fixture.drains[at]?.resolve()
    }
    await fixture.flush()
    await stopping

    // Both have exited with 0, which is no completion.
    const state = stop === 'retire' ? 'shutdown' : 'failed'
    assert.deepEqual([fixture.task('app')?.state, fixture.task('db')?.state], [state, state])
  })
}
