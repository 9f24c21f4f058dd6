// The daily loop of a CI job with a releaser's key: over TLS, with meshctl and with docker.
import assert from 'node:assert/strict'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { runProgram } from '#test/support/daemon.ts'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { eventually } from '#test/support/eventually.ts'
import { getOver } from '#test/support/http.ts'
import { ok } from '#test/support/meshctl.ts'

const meshctlPath = join(import.meta.dirname, '../../../bin/meshctl')
const port = 18_080

/** Both clients read this file. */
const composeFile = `version: '3.9'
services:
  web:
    image: shop/app:\${TAG}
    build: .
    stop_signal: SIGKILL
    secrets: [password]
    ports: ['${port}:80']
    deploy:
      replicas: \${REPLICAS:-1}
      labels: { mesh.route: 'shop.test:80' }
secrets:
  password: { file: ./password }
`

/** Only meshctl waits for a migration. */
const migrationFile = `services:
  web:
    depends_on: { migrate: { condition: service_completed_successfully } }
  migrate:
    image: shop/app:\${TAG}
    command: echo migrated to \${TAG}
`

const serve = (version: string): string =>
  `echo ${version} $(cat /run/secrets/password) >/index.html; exec httpd -f -h /`

describe("a CI job with a releaser's key", { skip: enginesUnavailable() }, () => {
  const scope = new AsyncDisposableStack()
  let fixture: EngineFixture
  let project: string

  /** Runs meshctl or docker outside the cluster, with a user's key for the second manager. */
  async function runAs(user: 'admin' | 'ci', command: string, variables = {}) {
    const [n1, n2] = fixture.machines
    const [client = '', ...args] = command.split(' ')
    const host = `tcp://${n2.daemon.address}:2377`
    const key = join(fixture.dir, user)
    const connection =
      client === 'docker'
        ? { DOCKER_HOST: host, DOCKER_TLS_VERIFY: '1', DOCKER_CERT_PATH: key }
        : { MESH_HOST: host, MESH_TLS_DIR: key, DOCKER_HOST: `unix://${n1.engine?.socket}` }

    const [file, ...prefix] = [...fixture.outside.prefix, 'env', '-C', project]
    const program = client === 'docker' ? client : meshctlPath
    const options = { env: { ...connection, ...variables }, timeoutMs: 240_000 }
    const { code, stdout, stderr } = await runProgram(file, [...prefix, program, ...args], options)
    return { code, output: stdout + stderr }
  }

  async function passes(...call: Parameters<typeof runAs>): Promise<string> {
    const { code, output } = await runAs(...call)
    assert.equal(code, 0, output)
    return output
  }

  const deploy = 'meshctl stack deploy -c compose.yaml -c migration.yaml shop'
  const write = (name: string, text: string) => writeFile(join(project, name), text)
  const waitForPage = (text: string) =>
    eventually(async () => {
      const socket = await fixture.connect(fixture.machines[2], port)
      assert.equal((await getOver(socket, { host: 'shop.test' }, 10_000)).body.trim(), text)
    }, 90_000)

  before(async () => {
    fixture = scope.use(await EngineFixture.ofEngines(['current', 'system', 'current']))
    project = join(fixture.dir, 'shop')
    await mkdir(project)
    await write('compose.yaml', composeFile)
    await write('migration.yaml', migrationFile)
    await write('Dockerfile', 'FROM busybox\nCOPY start /\nCMD ["sh", "/start"]\n')
    await write('start', serve('v1'))
    await write('password', 'first')

    const [n1] = fixture.machines
    await ok(n1, 'edge', 'enable')
    await ok(n1, 'user', 'add', 'admin', '--role=admin', '-o', join(fixture.dir, 'admin'))
    await passes('admin', `${deploy} --build`, { TAG: 'v1' })
    await ok(
      n1,
      'user',
      'add',
      'ci',
      '--role=releaser',
      '--stack=shop',
      '-o',
      join(fixture.dir, 'ci'),
    )
  })
  after(() => scope.disposeAsync())

  test('builds, migrates and changes a secret, and rolls that back', async () => {
    await write('start', serve('v2'))
    await write('password', 'second')
    const output = await passes('ci', `${deploy} --build`, { TAG: 'v2' })
    assert.match(output, /https:\/\/shop.test/)
    assert.doesNotMatch(output, /warning/)
    await waitForPage('v2 second')
    assert.match(await passes('ci', 'meshctl stack logs shop'), /migrated to v2/)

    await passes('ci', 'meshctl stack rollback shop')
    await waitForPage('v1 first')
  })

  test("a broken release is rolled back, and shows its task's log", async () => {
    await write('start', 'echo first line; echo no module named payments; exit 1')
    const { code, output } = await runAs('ci', `${deploy} --build`, { TAG: 'v3' })
    assert.equal(code, 7, output)
    assert.match(output, /first line[^]*no module named payments/)
    await waitForPage('v1 first')
  })

  test('docker deploys the stack, changes its image, and rolls back', async () => {
    await passes('ci', 'docker stack deploy -c compose.yaml shop', { TAG: 'v2' })
    await waitForPage('v2 second')
    await passes('ci', 'docker service update -q --env-add A=1 shop_web')
    await passes('ci', 'docker service update -q --image shop/app:v1 shop_web')
    await waitForPage('v1 second')
    await passes('ci', 'docker service rollback -d shop_web')
    await waitForPage('v2 second')
    assert.match(await passes('ci', 'docker stack ps shop'), /shop_web/)
    assert.match(await passes('ci', 'docker service logs shop_migrate'), /migrated to v3/)
  })

  test('both clients show a refusal, and the engine is closed', async () => {
    for (const command of [deploy, 'docker stack deploy -c compose.yaml shop']) {
      const { code, output } = await runAs('ci', command, { TAG: 'v2', REPLICAS: '2' })
      assert.notEqual(code, 0)
      assert.match(output, /cannot change Replicas of service shop_web.*ask an admin/is)
    }
    assert.match((await runAs('ci', 'docker ps')).output, /user ci may not do this/)
  })
})
