// Every stack file that the manual prints deploys to an empty cluster.
import assert from 'node:assert/strict'
import { globSync, mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { parse } from 'yaml'
import { updateChange } from '#model/catalog-object.ts'
import { servicesOf } from '#model/service.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

const root = join(import.meta.dirname, '../../../..')

const stackFiles = globSync(['README.md', 'docs/**/*.md'], { cwd: root }).flatMap((page) =>
  [...readFileSync(join(root, page), 'utf8').matchAll(/^```yaml\n(.*?)^```/gms)]
    .map(([, text = '']) => text)
    .filter((text) => /^services:/m.test(text))
    .map((text, index) => ({ name: `file ${index + 1} of ${page}`, text })),
)

/** What the pages tell the reader to fill in. */
const hash = '$$apr1$$salt$$VEpBc9VHGUKwI9.yg13Iu0'
const envOf = (text: string) =>
  Object.fromEntries(
    [...text.matchAll(/(?:\$\{|environment: )([A-Z_]+)/g)].map(([, it]) => [it, 'a.example.com']),
  )

const externalIn = (objects: Record<string, { external?: boolean; name?: string } | null>) =>
  Object.entries(objects).flatMap(([key, it]) => (it?.external ? (it.name ?? key) : []))

/** Creates the local files and the external objects that a stack file names. */
async function prepare({ socketPath }: ApiServer, folder: string, text: string) {
  for (const [, name = ''] of text.matchAll(/\bfile: ([\w./-]+)/g)) {
    writeFileSync(join(folder, name), 'content')
  }
  const { secrets = {}, networks = {} } = parse(text, { merge: true })
  for (const name of externalIn(secrets)) {
    await meshctl(socketPath, ['secret', 'create', name, '-'], { input: 'content' })
  }
  for (const name of externalIn(networks)) await meshctl(socketPath, ['network', 'create', name])
}

/** The fake cluster runs no program, so its jobs end here. */
function completeJobs({ mesh }: ApiServer) {
  for (const { id, body } of servicesOf(mesh.view().catalog)) {
    if (body.JobStatus?.State !== 'running') continue
    mesh.apply([
      updateChange(mesh.view().catalog.get('service', id) ?? assert.fail(), {
        ...body,
        JobStatus: { ...body.JobStatus, State: 'completed' },
      }),
    ])
  }
}

async function deploy(text: string) {
  await using server = await startApi({ exposedPorts: () => Promise.resolve(['80/tcp']) })
  using folder = mkdtempDisposableSync(join(tmpdir(), 'manual-'))
  const file = join(folder.path, 'compose.yaml')
  writeFileSync(
    file,
    text.replaceAll('HASH', () => hash),
  )
  await prepare(server, folder.path, text)

  const flags = ['--detach', '--resolve-image', 'never', '-c', file]
  const options = { env: envOf(text), hasVirtualTime: true, onSleep: () => completeJobs(server) }
  return await meshctl(server.socketPath, ['stack', 'deploy', ...flags, 'shop'], options)
}

test('the manual has stack files', () => {
  assert.ok(stackFiles.length > 10)
})

for (const { name, text } of stackFiles) {
  test(`${name} deploys to an empty cluster`, async () => {
    const { code, err } = await deploy(text)
    assert.equal(code, 0, err)
  })
}

test("a label that needs an overlay network accepts the stack's new network", async () => {
  const { code, err } = await deploy(
    'services: {api: {image: i, deploy: {labels: [mesh.http=80]}}}',
  )
  assert.equal(code, 0, err)
})
