import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Mount } from '#model/container-spec.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { parseMeshLabels } from '#model/labels/mesh-labels.ts'
import { classifyMounts, writesData, type ClassifiedMount } from '#model/volumes/mounts.ts'

function classify(mount: Partial<Mount>, spec: Partial<ServiceSpec> = {}): string {
  const Mounts = [{ Type: 'volume', Source: 'data', Target: '/data', ...mount } as const]
  const TaskTemplate = { ContainerSpec: { Image: 'db', Mounts } }
  const [found] = classifyMounts({ Name: 'db', TaskTemplate, ...spec }, 2)
  return [found?.class, found?.source, found?.device].filter(Boolean).join(' ')
}

const withOptions = (Options: Record<string, string>): Partial<Mount> => ({
  VolumeOptions: { DriverConfig: { Name: 'local', Options } },
})
const several = { Mode: { Replicated: { Replicas: 3 } } }

test('a mount is classified by its driver and options', () => {
  assert.equal(classify({}), 'kept data')
  assert.equal(classify(withOptions({ size: '10G' })), 'kept data')
  assert.equal(classify(withOptions({ o: 'rw,bind', device: '/srv' })), 'kept data /srv')
  assert.equal(classify(withOptions({ type: 'xfs', device: '/dev/sdb' })), 'kept data /dev/sdb')
  assert.equal(classify(withOptions({ type: 'cifs', device: '//nas/db' })), 'shared data')
  assert.equal(classify(withOptions({ type: 'tmpfs', device: 'tmpfs' })), 'disposable data')
  assert.equal(classify({ VolumeOptions: { DriverConfig: { Name: 'rbd' } } }), 'shared data')
  assert.equal(classify({ Source: '' }), 'disposable')
  assert.equal(classify({ Source: 'v' }), 'disposable v', 'the engine rejects this name')
  assert.equal(classify({ Type: 'bind', Source: '/srv' }), 'bind /srv')
})

test('a name is kept if only one task at a time has it', () => {
  assert.equal(classify({}, several), 'replicated data')
  assert.equal(classify({}, { Mode: { Global: {} } }), 'per-node data')
  assert.equal(classify({}, { Mode: { ReplicatedJob: { TotalCompletions: 5 } } }), 'kept data')
  assert.equal(classify({ Source: 'd{{.Task.Slot}}' }, several), 'kept d2')
  assert.equal(classify({ Source: '{{.Service.Name}}' }, several), 'replicated db')
  assert.equal(classify({ Source: '{{.Node.Hostname}}' }), 'per-node {{.Node.Hostname}}')
  assert.equal(classify({ Source: '{{.Task.Name}}' }), 'disposable {{.Task.Name}}')
})

const cached = (value: string): string => classify({}, { Labels: { 'mesh.volume.cache': value } })

test('mesh.volume.cache names targets, or all', () => {
  assert.deepEqual(['all', '/tmp, /data/', '/data/sub'].map(cached), [
    'disposable data',
    'disposable data',
    'kept data',
  ])
  const [problem] = parseMeshLabels({ 'mesh.volume.cache': 'data' }).problems
  assert.match(problem?.text ?? '', /must be all, or mount targets/)
})

function bind(Source: string, Labels: Record<string, string> = {}): ClassifiedMount {
  const Mounts = [{ Type: 'bind', Source, Target: '/data' } as const]
  const TaskTemplate = { ContainerSpec: { Image: 'db', Mounts } }
  return classifyMounts({ Name: 'db', Labels, TaskTemplate })[0] as ClassifiedMount
}

test('a path is data unless it is a socket or a part of the system', () => {
  const data = ['/srv', '/tmp', '/etcd', '/var/lib/app', '/var/logs', '/etc/../srv/app.db']
  const system = ['/', '/etc', '/run/x', '//usr/', '/var/log/a', '/var/lib/docker', '/srv/a.sock']
  assert.deepEqual(
    [...data, ...system].filter((path) => writesData(bind(path))),
    data,
  )
})

test('shared and excluded mounts are still data, and a cache is not', () => {
  const shared = bind('/srv', { 'mesh.volume.shared': '/data/' })
  const excluded = bind('/srv', { 'mesh.backup.exclude': '/data' })
  const cache = bind('/srv', { 'mesh.volume.cache': '/data' })
  assert.deepEqual([shared, excluded, cache].map(writesData), [true, true, false])
  assert.deepEqual([shared.class, shared.isExcluded, excluded.isExcluded], ['shared', false, true])
  assert.equal(classify({}, { Labels: { 'mesh.volume.shared': 'all' } }), 'shared data')
})
