import assert from 'node:assert/strict'
import { test } from 'node:test'
import { startApi } from '#test/support/api-server.ts'
import { dockerAt, startEngine } from '../fake-engine-api.ts'
import { userCallerOf } from '../user-caller.ts'

const containerWith = (Output: string) => ({
  Config: { Labels: { Output: 'a label' } },
  State: { Health: { Status: 'healthy', Log: [{ ExitCode: 0, Output }] } },
})

test('a reader gets no output of a health check, with or without an overlay network', async () => {
  await using engine = await startEngine()
  const caller = { kind: 'local' } as const
  await using server = await startApi({ engine: dockerAt(engine.socketPath) }, { caller })
  engine.responses.set('GET /networks', [])
  for (const path of ['json', 'json/']) {
    engine.responses.set(`GET /containers/a/${path}`, containerWith('canary'))
  }
  const reader = await userCallerOf(server, 'reader')
  const deployer = await userCallerOf(server, 'deployer')
  const paths = ['/containers/a/json', '/v1.41/containers/a/json?size=1', '/containers/a/json/']
  for (const Name of ['first', 'second']) {
    for (const [user, output] of [
      [reader, 'withheld from readers'],
      [deployer, 'canary'],
    ] as const) {
      Object.assign(caller, user)
      for (const path of paths) {
        assert.deepEqual((await server.call('GET', path)).json, containerWith(output), path)
      }
    }
    await server.call('POST', '/networks/create', { Name, Driver: 'overlay' })
  }
})
