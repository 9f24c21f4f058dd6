// Clusters with nodes of this version and of the previous release. test/long/hosts/upgrade.test.ts has the upgrade under load.

import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { productVersion } from '#platform/runtime/paths.ts'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { eventually } from '#test/support/eventually.ts'
import { getOver } from '#test/support/http.ts'
import { ok } from '#test/support/meshctl.ts'
import {
  buildPreviousRelease,
  previousDaemon,
  previousVersion,
} from '#test/support/package/previous-release.ts'
import {
  currentDaemon,
  replaceDaemon,
  runOwnMeshctl,
} from '#test/support/package/replace-daemon.ts'

const timeoutMs = 90_000

/** `store` writes a random value to its volume once. `web` serves it, followed by the secret. */
const stackFile = `
services:
  store:
    image: busybox
    command: [sh, -c, '[ -s /data/index.html ] || hostname >/data/index.html; exec httpd -f -h /data']
    volumes: [data:/data]
    deploy:
      placement: { constraints: [node.hostname==n2] }
  web:
    image: busybox
    command:
      - sh
      - -c
      - >-
        mkdir -p /www/cgi-bin;
        printf '#!/bin/sh\\nprintf "\\r\\n"; wget -q -O - http://store/; cat /run/secrets/password' >/www/cgi-bin/index.cgi;
        chmod +x /www/cgi-bin/index.cgi; exec httpd -f -h /www
    secrets: [password]
    ports: ['8080:80']
    deploy:
      replicas: 3
      labels:
        traefik.enable: 'true'
        traefik.http.routers.app.rule: Host(\`app.example.com\`)
        traefik.http.routers.app.entrypoints: web
        traefik.http.services.app.loadbalancer.server.port: '80'
volumes: { data: {} }
secrets:
  password: { file: ./password }
`

/** Returns the one page that the edge and the published port of every node serve. */
function readPage(fixture: EngineFixture): Promise<string> {
  return eventually(
    async () => {
      const pages = new Set<string>()
      for (const machine of fixture.machines) {
        for (const port of [80, 8080]) {
          const socket = await fixture.connect(machine, port)
          pages.add((await getOver(socket, { host: 'app.example.com' })).body)
        }
      }
      const page = [...pages].join()
      assert.match(page, /^\w+\nhunter2$/)
      return page
    },
    timeoutMs,
    500,
  )
}

const containersOf = (fixture: EngineFixture): Promise<string[][]> =>
  Promise.all(
    fixture.machines.flatMap((it) => ['s_web', 's_store'].map((of) => fixture.containers(it, of))),
  )

async function deploy(fixture: EngineFixture): Promise<void> {
  const file = join(fixture.dir, 'stack.yaml')
  writeFileSync(file, stackFile)
  writeFileSync(join(fixture.dir, 'password'), 'hunter2')
  await runOwnMeshctl(fixture.machines[0].daemon, 'edge', 'enable')
  await runOwnMeshctl(fixture.machines[0].daemon, 'stack', 'deploy', '-c', file, 's')
}

function assertVersions(machines: readonly Machine[], version: string): Promise<void> {
  const format = '{{.Description.MeshVersion}} {{.Status.State}}'
  return eventually(async () => {
    for (const machine of machines) {
      const reported = await ok(machine, 'node', 'inspect', '-f', format, machine.name)
      assert.equal(reported, `${version} ready`)
    }
  }, timeoutMs)
}

/** Replaces all tasks through the API of `machine`. */
async function replaceTasks(machine: Machine): Promise<void> {
  const update = 'service update --force --update-parallelism 0 --stop-grace-period 1s'.split(' ')
  await Promise.all(
    ['s_store', 's_web'].map((name) => runOwnMeshctl(machine.daemon, ...update, name)),
  )
}

const skip = enginesUnavailable()

describe('a cluster of two versions', { skip }, () => {
  test('runs its stack with a leader of either version, and a node can go back', async () => {
    await buildPreviousRelease()
    await using fixture = await EngineFixture.ofEngines(['system', 'system', 'system'], {
      program: previousDaemon,
    })
    const [first, second, last] = fixture.machines
    await deploy(fixture)
    const page = await readPage(fixture)
    const leader = (): Promise<string> =>
      ok(first, 'node', 'ls', '--format', '{{.Hostname}}={{.ManagerStatus}}').then(
        (list) => /(\w+)=Leader/.exec(list)?.[1] ?? assert.fail(list),
      )

    // The node with the volume is new, and the leader is not. New tasks get the same data.
    const containers = await containersOf(fixture)
    await replaceDaemon(second.daemon, currentDaemon)
    await assertVersions([second], productVersion)
    assert.equal(await readPage(fixture), page)
    assert.deepEqual(await containersOf(fixture), containers)
    assert.notEqual(await leader(), second.name)
    await replaceTasks(second)
    assert.equal(await readPage(fixture), page)

    // The node with the volume returns to the earlier version, under a new leader.
    for (const machine of [last, first]) await replaceDaemon(machine.daemon, currentDaemon)
    await assertVersions(fixture.machines, productVersion)
    await replaceDaemon(second.daemon, previousDaemon)
    await assertVersions([second], previousVersion)
    assert.notEqual(await eventually(leader), second.name)
    await replaceTasks(second)
    assert.equal(await readPage(fixture), page)
  })
})
