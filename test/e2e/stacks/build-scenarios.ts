// Images that reach the nodes without a registry.
import assert from 'node:assert/strict'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { EngineFixture, Machine } from '#test/support/docker/engine-fixture.ts'
import { waitFor } from '#test/support/eventually.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { ok, succeeded } from '#test/support/meshctl.ts'
import { timeoutMs, waitForNoContainers, type Scenario } from '../engines/scenario-context.ts'

const composeFile = `services:
  app:
    image: registry.invalid:5000/built/app
    build: .
    stop_signal: SIGKILL
    networks: [none]
    deploy: { mode: global, update_config: { parallelism: 0, monitor: 1ms } }
networks:
  none: { external: true }
`

const dockerfile = 'FROM busybox\nCOPY version /\nCMD ["sleep", "1000"]\n'

/** Waits until the only container of the service on each engine has this `/version`. */
function waitForVersion(fixture: EngineFixture, service: string, version: string) {
  const hasVersion = async (machine: Machine): Promise<boolean> => {
    const [id = '', ...others] = await fixture.containers(machine, service)
    return (
      others.length === 0 &&
      (await machine.engine?.docker('exec', id, 'cat', '/version')) === version
    )
  }
  const onAll = async () => (await Promise.all(fixture.machines.map(hasVersion))).every(Boolean)
  return waitFor(`${service} runs the version ${version}`, onAll, timeoutMs)
}

const built: Scenario = {
  name: 'a stack is built on each kind of engine, and runs on all of them without a registry',
  needsDockerCli: true,
  async run(fixture) {
    const [n1, n2, n3] = fixture.machines
    const dir = join(fixture.dir, 'built')
    const file = join(dir, 'compose.yaml')
    await mkdir(dir)
    await writeFile(file, composeFile)
    await writeFile(join(dir, 'Dockerfile'), dockerfile)
    const deployFrom = async ({ engine }: Machine): Promise<string> => {
      const env = { ...process.env, DOCKER_HOST: `unix://${engine?.socket}` }
      const args = ['stack', 'deploy', '--build', '-d', '-c', file, 'built']
      return (await succeeded(meshctl(n1.daemon.socketPath, args, { env, speedup: 1 }))).out
    }
    for (const builder of fixture.machines) {
      await writeFile(join(dir, 'version'), builder.name)
      assert.match(await deployFrom(builder), /^layer \w{12}: sent /m)
      await waitForVersion(fixture, 'built_app', builder.name)
    }
    assert.match(await deployFrom(n3), /: unchanged, sha256:\w+\nno changes$/m)

    const flags = ['-d', '--name', 'built-cli', '--mode', 'global', '--stop-signal', 'SIGKILL']
    const created = n2.daemon.docker(
      'service',
      'create',
      ...flags,
      'registry.invalid:5000/built/app',
    )
    assert.match((await succeeded(created)).stderr, /was pushed to the cluster .* ago/)
    await waitForVersion(fixture, 'built-cli', n3.name)
    await ok(n1, 'service', 'rm', 'built_app', 'built-cli')
    for (const service of ['built_app', 'built-cli']) await waitForNoContainers(fixture, service)
    // With the classic store, the image that a node has built has the same id, and is the operator's.
    await waitFor('each node would remove the images that it has pulled', async () => {
      const reports = (await ok(n1, 'cluster', 'prune', '--dry-run')).split(/^(?=n\d:)/m)
      return fixture.machines.every(({ name, engine }) => {
        const count = reports.find((it) => it.startsWith(name))?.match(/\/built\/app@/g)?.length
        return count === (engine?.kind === 'current-containerd' ? 3 : 2)
      })
    })
    await ok(n1, 'image', 'rm', 'registry.invalid:5000/built/app')
  },
}

export const buildScenarios: readonly Scenario[] = [built]
