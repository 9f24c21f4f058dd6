import assert from 'node:assert/strict'
import { test } from 'node:test'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { outputOf } from '#test/support/meshctl.ts'

const run = ({ socketPath }: ApiServer, line: string, input = 'one') =>
  meshctl(socketPath, line.split(' '), { input })

test('creates, lists, inspects and removes', async () => {
  await using server = await startApi()
  const id = (await outputOf(run(server, 'secret create -l a=b pw -'))).trim()
  await outputOf(run(server, 'config create --template-driver golang site -', ' two\n'))
  assert.match(
    await outputOf(run(server, 'secret ls')),
    new RegExp(`^ID +NAME +VERSION .*\n${id} +pw +1 `),
  )
  assert.equal(await outputOf(run(server, 'secret ls -f label=a --format {{.Labels}}')), 'a=b\n')
  assert.doesNotMatch(await outputOf(run(server, 'secret inspect --pretty pw')), /Data/)
  assert.match(
    await outputOf(run(server, 'config inspect --pretty site')),
    /golang\n.*Data:\n two\n$/s,
  )
  assert.equal((await run(server, 'secret create pw -')).code, 4)
  assert.match((await run(server, 'secret create a -', '')).err, /standard input is empty/)
  assert.match((await run(server, 'secret create a /dev/zero')).err, /too large/)
  assert.equal((await run(server, 'secret create a /no/such/file')).code, 2)
  assert.deepEqual(await run(server, 'secret rm no pw'), {
    code: 3,
    out: 'pw\n',
    err: 'error: secret no not found\n',
  })
})

test("the flags build Docker's references", async () => {
  await using server = await startApi()
  const id = (await outputOf(run(server, 'secret create pw -'))).trim()
  await outputOf(run(server, 'config create site -'))
  const read = async (field: string): Promise<unknown> =>
    JSON.parse(await outputOf(run(server, `service inspect --format=json web`))).Spec.TaskTemplate
      .ContainerSpec[field]
  const secret = (File: object) => ({ File, SecretID: id, SecretName: 'pw' })
  await outputOf(
    run(server, 'service create -d --name web --secret PW --config src=site,mode=292 img'),
  )
  assert.deepEqual(await read('Secrets'), [secret({ Name: 'PW', UID: '0', GID: '0', Mode: 0o444 })])
  const add = '--secret-add source=pw,target=/a,uid=1,gid=2,mode=0400'
  await outputOf(run(server, `service update -d --secret-rm pw ${add} --config-rm site web`))
  assert.deepEqual(await read('Secrets'), [secret({ Name: '/a', UID: '1', GID: '2', Mode: 0o400 })])
  assert.equal(await read('Configs'), undefined)
  assert.match(
    await outputOf(run(server, 'service inspect --pretty web')),
    /Secrets:\n Target:\t\/a\n {2}Source:\tpw/,
  )
  assert.equal((await run(server, `service create --secret ${id.slice(0, 2)} img`)).code, 3)
  for (const value of ['target=a', 'source=pw,mode=089', 'source=pw,mode=', 'source=pw,x=1']) {
    assert.equal((await run(server, `service create --secret ${value} img`)).code, 2, value)
  }
})

test('rotate keeps the labels and the template driver, and names the services', async () => {
  await using server = await startApi()
  await outputOf(run(server, 'config create -l a=b --template-driver golang site -'))
  await outputOf(run(server, 'service create -d --name web --config site img'))
  assert.equal(
    await outputOf(run(server, 'config rotate --dry-run site -', 'two')),
    'config site would get version 2\nwould update service web\n',
  )
  assert.equal(
    await outputOf(run(server, 'config rotate -d site -', 'two')),
    'config site has version 2\nupdating service web\n',
  )
  assert.equal(
    await outputOf(run(server, 'config rotate site -', 'two')),
    'config site is unchanged at version 2\n',
  )
  assert.match(await outputOf(run(server, 'config inspect --pretty site')), /a=b.*golang.*two/s)
  assert.equal((await run(server, 'config rotate no -')).code, 3)
})
