// Of two deploys of a stack that overlap, the one that began later wins.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MeshClient } from '#clients/api-client/mesh-client.ts'
import { newObject } from '#model/catalog-object.ts'
import { stackDeployKind, type StackTicket } from '#model/cluster/stack-ticket.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { startReleasedStack } from '#test/support/released-stack.ts'

const draw = async ({ call }: ApiServer): Promise<number> =>
  ((await call('GET', '/mesh/releases/s/ticket')).json as StackTicket).Ticket

/** Sends a deploy without services, and returns the status of the response. */
async function redeem({ call }: ApiServer, Ticket: number, Digest: string): Promise<number> {
  const body = { Ticket, Digest, Services: [], Pruned: [], Staged: [] }
  return (await call('POST', '/mesh/releases/s', body)).status
}

test('a deploy that began earlier is refused after a later one, unless it has the same files', async () => {
  await using server = await startApi()
  const later = await draw(server)
  assert.equal(await redeem(server, later, 'new'), 200)
  assert.equal(await redeem(server, later - 1, 'old'), 409)
  assert.equal(await redeem(server, later - 1, 'new'), 200)
  assert.equal(await redeem(server, later - 1, 'old'), 409)
})

test('a ticket from the future blocks no later deploy, and old deploys are forgotten', async () => {
  await using server = await startApi()
  const object = newObject(stackDeployKind, 'gone', { Ticket: 1, Digest: '' })
  server.mesh.apply([{ kind: 'create', object }], 'request', 0)
  assert.equal(await redeem(server, Number.MAX_SAFE_INTEGER, 'a'), 200)
  assert.equal(await redeem(server, await draw(server), 'b'), 200)

  const stored = server.mesh.view().catalog.list(stackDeployKind)
  assert.deepEqual(
    stored.map(({ id }) => id),
    ['s'],
  )
})

type Stack = Awaited<ReturnType<typeof startReleasedStack>>

const filesOf = (tag: number) => ({ web: { image: `web:${tag}`, secrets: ['key'] } })

const laterCommands: Readonly<Record<string, (stack: Stack) => Promise<unknown>>> = {
  'deploy of a new version': ({ deploy }) => deploy(filesOf(4)),
  'deploy of another secret': ({ deploy }) => deploy(filesOf(2), { key: 'later' }),
  'deploy of the version that runs': ({ deploy }) => deploy(filesOf(2)),
  rollback: ({ ok }) => ok('stack rollback -d s'),
}

for (const [name, runLater] of Object.entries(laterCommands)) {
  test(`a slow deploy does not overwrite a later ${name}`, async (t) => {
    await using stack = await startReleasedStack()
    const { deploy, tryDeploy, images, contentOf, currentKey, states } = stack
    await deploy(filesOf(1))
    await deploy(filesOf(2))
    const observe = () => [images(), contentOf('s_web', 'secret'), currentKey(), ...states()]

    // The later command runs just before the request with the slow deploy's release.
    const call = Reflect.get(MeshClient.prototype, 'call') as (...args: unknown[]) => unknown
    let afterLater: string[] = []
    t.mock.method(MeshClient.prototype, 'call', async function (this: unknown, ...args: unknown[]) {
      if (args[0] === 'POST /mesh/releases/{}') {
        t.mock.restoreAll()
        await runLater(stack)
        afterLater = observe()
      }
      return call.apply(this, args)
    })

    const { code, err } = await tryDeploy(filesOf(3), { key: 'slow' })
    assert.equal(code, 1, err)
    assert.match(err, /replaced by a later deploy/)
    assert.deepEqual(observe(), afterLater)
    assert.doesNotMatch(afterLater.join(), /web:3|slow/)
  })
}

test('the same files wait for a release that is going on, and others replace it', async () => {
  await using stack = await startReleasedStack()
  const { mesh, deploy, states } = stack
  await deploy(filesOf(1))

  mesh.runsUpdates = false
  await deploy(filesOf(2), { key: 'two' })
  assert.match((await deploy(filesOf(2), { key: 'two' })).out, /^deploying release 2$/m)
  assert.deepEqual(states(), ['2 deploying', '1 succeeded'])

  await deploy(filesOf(3))
  assert.deepEqual(states(), ['3 deploying', '2 replaced', '1 succeeded'])
})
