import assert from 'node:assert/strict'
import { mkdirSync, mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import type { DockerClient } from '#node/containers/docker/docker-client.ts'
import { followNameServers } from '#node/containers/name-server-follower.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

const original = 'nameserver 127.0.0.11\n'
const containers: Readonly<Record<string, { Dns: string[]; Networks: object }>> = {
  chosen: { Dns: ['192.0.2.9'], Networks: { bridge: {} } },
  attached: { Dns: [], Networks: { bridge: {}, other: {} } },
  plain: { Dns: [], Networks: { bridge: {} } },
}

test("only a task without a network and a server of its own gets the host's new server, also after a failed listing", async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'name-servers-'))
  const pathOf = (id: string): string => join(dir.path, 'containers', id, 'resolv.conf')
  for (const id of Object.keys(containers)) {
    mkdirSync(dirname(pathOf(id)), { recursive: true })
    writeFileSync(pathOf(id), original)
  }

  let listings = 0
  const docker = {
    async listContainers() {
      if (++listings === 1) throw new Error('the engine is busy')
      return Object.entries(containers).map(([Id, NetworkSettings]) => ({ Id, NetworkSettings }))
    },
    getContainer: (id: string) => ({ inspect: async () => ({ HostConfig: containers[id] }) }),
  }
  const clock = new FakeClock()
  let servers = ['192.0.2.1']
  using _ = followNameServers(
    { docker, dataRoot: async () => dir.path } as unknown as DockerClient,
    {
      clock,
      log: silentLog,
      owner: { cluster: 'c', node: 'n' },
      dockerd: { read: async () => null },
      hostServers: () => servers,
    },
  )

  await clock.run(60_000)
  assert.equal(listings, 0)
  servers = ['192.0.2.2']
  await eventually(async () => {
    await clock.run(10_000)
    assert.match(readFileSync(pathOf('plain'), 'utf8'), /^nameserver 192\.0\.2\.2\nnameserver 127/m)
  })
  for (const id of ['chosen', 'attached']) assert.equal(readFileSync(pathOf(id), 'utf8'), original)
})
