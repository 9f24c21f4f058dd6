import assert from 'node:assert/strict'
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
} from 'node:fs'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import { CatalogView } from '#mesh/catalog/catalog-view.ts'
import { SecretsDir } from '#node/agent/secrets-dir.ts'
import { buildFile, referencesByPath } from '#node/agent/task-files.ts'
import { envWithSecrets } from '#node/agent/task-variables.ts'
import type { ContainerRequest } from '#node/containers/container-engine.ts'
import { isRetryable } from '#node/containers/engine-fault.ts'
import type { FileTarget } from '#model/container-spec.ts'
import type { TemplateContext } from '#model/container-template.ts'
import type { DataKind } from '#model/secrets/data-object.ts'
import { FakeEngine } from '#test/support/fakes/fake-engine.ts'

const context: TemplateContext = {
  Service: { ID: 's1', Name: 'web', Labels: { town: 'Köln' } },
  Node: { ID: 'n1', Hostname: 'host', Platform: { Architecture: 'x86_64', OS: 'linux' } },
  Task: { ID: 't1', Name: 'web.2.t1', Slot: '2' },
}

const objectOf = (of: DataKind, Name: string, data: string | Buffer) => {
  const Templating = { Name: Name === 'tpl' ? 'golang' : '' }
  const body = { Spec: { Name, Data: Buffer.from(data).toString('base64'), Templating } }
  return { kind: of, id: Name, claims: [], body, version: 1, createdAtMs: 0, updatedAtMs: 0 }
}

/** A task with the secret `pw` at the target `key`, and one object named `tpl` at `/tpl`. */
function taskWith(kind: DataKind, template: string, pw: string | Buffer = 'hunter2', file = {}) {
  const catalog = new CatalogView()
  const upserts = [objectOf('secret', 'pw', pw), objectOf(kind, 'tpl', template)]
  catalog.apply({ index: 1, reset: true, upserts, removals: [] })
  const File: FileTarget = { Name: '/tpl', UID: '0', GID: '0', Mode: 0o444, ...file }
  const key = { SecretID: 'pw', SecretName: 'pw', File: { ...File, Name: 'key' } }
  const settings =
    kind === 'secret'
      ? { Secrets: [key, { SecretID: 'tpl', SecretName: 'tpl', File }] }
      : { Secrets: [key], Configs: [{ ConfigID: 'tpl', ConfigName: 'tpl', File }] }
  return { catalog, context, request: { settings, env: ['A=1', 'A=é=2', 'BARE'] } }
}

function expand(...args: Parameters<typeof taskWith>): Buffer | string {
  const source = taskWith(...args)
  try {
    const reference = referencesByPath(source.request).get('/tpl') ?? assert.fail()
    return Buffer.from(buildFile(reference, source).data)
  } catch (error) {
    return describeFault(error)
  }
}

test('expands the functions and fields of a template', () => {
  const text =
    '{{secret "key"}} {{env "A"}}{{env "BARE"}}{{env "NO"}} {{.Task.Slot}} {{.Task.Name}} {{.Node.ID}}'
  assert.deepEqual(expand('config', text), Buffer.from('hunter2 é=2 2 web.2.t1 n1'))
})

test('a template copies binary data unchanged', () => {
  const binary = Buffer.from([0xff, 0, 0xc3])
  const expected = Buffer.concat([Buffer.from('à Köln '), binary])
  assert.deepEqual(
    expand('config', 'à {{.Service.Labels.town}} {{secret "key"}}', binary),
    expected,
  )
})

test('a template names targets, not objects, and its errors quote no secret', () => {
  assert.match(String(expand('config', '{{secret "pw"}}')), /target not found.*: key$/)
  assert.match(String(expand('config', '\n{{nosuch}}')), /line 2: \{\{nosuch\}\}/)
  for (const [kind, text] of [
    ['secret', '{{hunter2}}'],
    ['secret', 'hunter2 {{'],
    ['config', '{{config (secret "key")}}'],
  ] as const) {
    assert.match(String(expand(kind, text)), /^cannot expand(?!.*hunter2)/s)
  }
})

const envOf = (template: string, pw: string | Buffer) =>
  envWithSecrets([`PW=${template}`], taskWith('config', '', pw))

test('a variable gets a secret without its line end, and its errors quote no secret', () => {
  for (const pw of ['a b', 'a b\n', 'a b\r\n']) {
    assert.deepEqual(envOf('{{secret "key"}}', pw), ['PW=a b', 'A=é=2', 'BARE'])
  }
  assert.equal(envOf('db://u:{{secret "key" | urlquery}}@db', 'a@b\n')[0], 'PW=db://u:a%40b@db')
  assert.equal(envOf('{{secret "key"}}', '{{.Task.ID}}\nb')[0], 'PW={{.Task.ID}}\nb')

  for (const [template, pw, message] of [
    ['{{secret "key"}}', 'hunter2\0', /secret pw is not UTF-8 text/],
    ['{{secret "key"}}', Buffer.from([0xff]), /secret pw is not UTF-8 text/],
    ['{{secret "tpl"}}', 'hunter2', /the template of the variable PW$/],
    ['{{secret (secret "key")}}', 'hunter2', /the template of the variable PW$/],
  ] as const) {
    assert.throws(
      () => envOf(template, pw),
      (error) => message.test(describeFault(error)),
    )
  }
})

test('an owner must be a number', () => {
  for (const UID of ['', 'root', '-1', '4294967295']) {
    assert.match(String(expand('config', 'x', 'y', { UID })), /UID of config tpl must be a number/)
  }
})

function dirIn(t: TestContext, { canMount = true, node = 'n1', parent = '' } = {}) {
  const root = parent || mkdtempSync('/dev/shm/secrets-test-')
  if (parent === '') t.after(() => rmSync(root, { recursive: true }))
  const source = taskWith('config', '{{.Task.ID}}')
  const engine = Object.assign(new FakeEngine(), { canMount: async () => canMount })
  const dir = new SecretsDir({
    parent: root,
    node,
    engine,
    catalog: () => source.catalog,
    readBlob: () => assert.fail('no copy is that large'),
    log: silentLog,
  })
  const deliver = async (taskId: string) => {
    const Mounts = [{ Target: '/tpl/' }, { Target: '/data' }]
    const request = { ...source.request, settings: { ...source.request.settings, Mounts }, taskId }
    const delivered = await dir.deliver(request as unknown as ContainerRequest, context)
    return delivered.settings.Mounts ?? []
  }
  return { root, dir, deliver, catalog: source.catalog }
}

test('writes private folders, keeps them without the data, and leaves nothing', async (t) => {
  const { root, dir, deliver, catalog } = dirIn(t)
  assert.equal(await dir.check(), '')
  assert.deepEqual(readdirSync(root), [])
  const mounts = await deliver('t1')
  assert.deepEqual(
    mounts.map(({ Target }) => Target),
    ['/data', '/run/secrets/key', '/tpl'],
  )
  assert.deepEqual(mounts[1]?.BindOptions, { ReadOnlyNonRecursive: true })
  assert.equal(readFileSync(mounts[1]?.Source ?? '', 'utf8'), 'hunter2')
  assert.equal(statSync(join(root, 'meshd-secrets-n1')).mode & 0o777, 0o700)

  catalog.apply({ index: 2, reset: true, upserts: [], removals: [] })
  assert.deepEqual(await deliver('t1'), mounts)
  await assert.rejects(deliver('t2'), isRetryable)
  assert.deepEqual(readdirSync(join(root, 'meshd-secrets-n1')), ['t1'])
  await dir.prune(() => true)
  assert.deepEqual(readdirSync(root), [])
})

test('daemons that share a machine do not touch each other', async (t) => {
  const first = dirIn(t)
  const second = dirIn(t, { node: 'n2', parent: first.root })
  for (const { dir, deliver } of [first, second]) {
    await dir.check()
    await deliver('t1')
  }
  await first.dir.prune(() => true)
  assert.deepEqual(readdirSync(first.root), ['meshd-secrets-n2'])
})

test('refuses a folder that is not in memory, not visible to the engine, or not its own', async (t) => {
  assert.equal(await dirIn(t, { parent: '/proc' }).dir.check(), '/proc is not a tmpfs')
  const hidden = dirIn(t, { canMount: false })
  assert.match(String(await hidden.dir.check()), /the engine cannot see/)
  await assert.rejects(hidden.deliver('t1'))
  const { root, dir } = dirIn(t)
  mkdirSync(join(root, 'other/kept'), { recursive: true })
  symlinkSync(join(root, 'other'), join(root, 'meshd-secrets-n1'))
  assert.match(String(await dir.check()), /belongs to another user/)
  await dir.prune(() => true)
  assert.deepEqual(readdirSync(join(root, 'other')), ['kept'])
})
