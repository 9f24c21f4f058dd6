import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Mount } from '#model/container-spec.ts'
import { mountsWithChangingIds } from '#model/volumes/changing-ids.ts'

function find(mount: Partial<Mount>, { Mode = {}, Env = [] as string[] } = {}): string[] {
  const Mounts = [{ Type: 'volume', Source: 'data', Target: '/data', ...mount } as const]
  return mountsWithChangingIds({
    Name: 'db',
    Mode,
    TaskTemplate: { ContainerSpec: { Image: 'db', Mounts, Env } },
  })
}

test('finds the id of a node or of the service in a name that holds data', () => {
  for (const Source of ['d-{{.Node.ID}}', '{{.Service.ID}}', 'd-{{slice .Task.Slot 0 8}}']) {
    assert.deepEqual(find({ Source }, { Mode: { Global: {} } }), [Source])
  }
  assert.equal(find({ Source: 'd-{{.Task.Slot}}' }, { Mode: { ReplicatedJob: {} } }).length, 1)
  const path = '/srv/{{.Node.ID}}'
  assert.deepEqual(find({ Type: 'bind', Source: path }), [path])
  const DriverConfig = { Options: { type: 'nfs', device: path } }
  assert.deepEqual(find({ VolumeOptions: { DriverConfig } }), [path])
  const Env = ['PGDATA=/data/{{.Node.ID}}', 'NODE={{.Node.ID}}']
  assert.deepEqual(find({}, { Env }), [Env[0]])
})

test('accepts a name that stays, and a volume that ends with its task', () => {
  for (const Source of ['d-{{.Task.Slot}}', '{{.Node.Hostname}}', '{{.Node.ID}}-{{.Task.ID}}']) {
    assert.deepEqual(find({ Source }), [], Source)
  }
})
