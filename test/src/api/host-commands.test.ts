import assert from 'node:assert/strict'
import { test } from 'node:test'
import { startApi } from '../../support/api-server.ts'

const specOf = (container: object): object => ({
  Name: 'web',
  TaskTemplate: { ContainerSpec: { Image: 'meshd/whoami', ...container } },
})

test('where host commands are denied, create and update accept only the built-in image', async () => {
  await using server = await startApi({ hostCommands: 'deny' })
  const allowed = specOf({ Env: ['A=1'], Healthcheck: { Test: ['NONE'] } })
  assert.equal((await server.call('POST', '/services/create', allowed)).status, 201)
  const { json } = await server.call('GET', '/services/web')
  const { Index } = (json as { Version: { Index: number } }).Version
  const denied = [
    { Image: 'alpine' },
    { Command: ['sh'] },
    { Args: ['sh'] },
    { Healthcheck: { Test: ['CMD-SHELL', 'true'] } },
    { Healthcheck: { Test: ['CMD', 'true'] } },
  ]
  for (const path of ['/services/create', `/services/web/update?version=${Index}`]) {
    for (const container of denied) {
      const { status, text } = await server.call('POST', path, specOf(container))
      assert.equal(status, 403, text)
      assert.match(text, /--allow-host-commands/)
    }
  }
})
