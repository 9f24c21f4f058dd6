import assert from 'node:assert/strict'
import { existsSync, mkdtempDisposableSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { parseTemplate } from '#clients/meshctl/output/template.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

const server = await startApi()
const dir = mkdtempDisposableSync(join(tmpdir(), 'meshctl-'))
const host = `unix://${server.socketPath}`
const run = (line: string, env = {}) =>
  meshctl('', line.split(' '), { env: { MESH_HOST: '', MESH_CONFIG: dir.path, ...env } })

after(async () => {
  dir.remove()
  await server[Symbol.asyncDispose]()
})

test('-H is accepted anywhere, except among the arguments of a container', async () => {
  for (const line of [`-H ${host} node ls`, `node -H ${host} list`, `node ls --host ${host}`]) {
    assert.equal((await run(line)).code, 0, line)
  }
  const created = await run(`service create -d -H ${host} --name a --host db:10.0.0.1 img -H x`)
  assert.equal(created.code, 0, created.err)
  const format =
    '--format={{.Spec.TaskTemplate.ContainerSpec.Args}}{{.Spec.TaskTemplate.ContainerSpec.Hosts}}'
  assert.equal((await run(`service inspect a ${format} -H ${host}`)).out, '[-H x][10.0.0.1 db]\n')
  assert.equal((await run(`service remove a -H ${host}`)).code, 0)
})

test('flags come before the environment, and that before the current context', async () => {
  await run(`context create up unix:///missing.sock ${host}`)
  await run('context create down unix:///a.sock unix:///b.sock')
  await run('context use up')
  assert.equal(statSync(join(dir.path, 'contexts.json')).mode & 0o077, 0)
  assert.equal((await run('node ls')).code, 0)
  const down = await run('node ls', { MESH_CONTEXT: 'down' })
  assert.equal(down.code, 5)
  assert.match(down.err, /a\.sock: the socket does not exist.*b\.sock/)
  assert.equal((await run('node ls -c up', { MESH_HOST: 'unix:///a.sock' })).code, 0)
  assert.equal((await run('node ls -c other')).code, 3)
  assert.match((await run('context ls')).out, /^up \*/m)
  assert.equal((await run('context create up ssh://a')).code, 4)
  assert.equal((await run('context create plain tcp://a')).code, 2)
  assert.equal((await run('context rm up')).code, 4)
  assert.equal((await run('context rm -f up')).code, 0)
  assert.equal((await run('context show')).out, 'default\n')
})

test('a failed `user add` leaves no file, and an existing key is not overwritten', async () => {
  const folder = join(dir.path, 'user')
  const add = (name: string) => run(`user add ${name} --role reader -o ${folder} -H ${host}`)
  assert.match((await add('a+b')).err, /letters, digits/)
  assert.equal(existsSync(folder), false)
  assert.equal((await add('a')).code, 0)
  assert.match((await add('b')).err, /already exists/)
  assert.equal((await run(`user ls --format {{.Name}}:{{.Role}} -H ${host}`)).out, 'a:reader\n')
})

test('`version` prints the client also without a daemon', async () => {
  assert.equal((await run(`version -f {{.Server.Version}} -H ${host}`)).out, `${productVersion}\n`)
  const { code, out } = await run('version -H unix:///missing.sock')
  assert.equal(code, 5)
  assert.ok(out.includes(productVersion))
  assert.equal((await run('--version')).out, `meshctl version ${productVersion}\n`)
})

test('a damaged contexts file is named, and does not affect -H', async () => {
  writeFileSync(join(dir.path, 'contexts.json'), '{')
  assert.match((await run('node ls')).err, /cannot read .*contexts\.json/)
  assert.equal((await run(`node ls -H ${host}`)).code, 0)
})

test('a field that the response omits is false in `if` and empty in `range`', () => {
  const { render } = parseTemplate(
    '{{range .Ports}}{{if .Published}}{{.Published}}{{else}}-{{end}} {{end}}{{range .A.B}}x{{end}}',
  )
  assert.equal(render({ Ports: [{ Published: 80 }, {}] }), '80 - ')
  assert.throws(() => parseTemplate('{{.Missing}}').render({}), /no field Missing/)
})
