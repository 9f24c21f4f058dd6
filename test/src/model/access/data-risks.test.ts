import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Mount } from '#model/container-spec.ts'
import { namespaceLabel } from '#model/docker.ts'
import { findDataRisks } from '#model/access/data-risks.ts'
import { optionsKeyOf } from '#model/volumes/options.ts'
import { requireVolumeOptions } from '#node/containers/docker/volume-options.ts'
import {
  HomeCluster,
  statefulSpec,
  volumeMount,
  type StatefulOptions,
} from '../../manager/homes/home-cluster.ts'

const Labels = { [namespaceLabel]: 'shop' }
const optionsOf = (device: string) => ({ type: 'none', o: 'bind', device })
const onDisk = (device: string, name = 'data'): Mount =>
  volumeMount(name, { VolumeOptions: { Labels, DriverConfig: { Options: optionsOf(device) } } })
const withoutOptions = volumeMount('data', { VolumeOptions: { Labels } })

function risksOf(cluster: HomeCluster, options: StatefulOptions): string[] {
  const spec = { ...cluster.service('db').body.Spec, ...statefulSpec(options) }
  return findDataRisks(cluster.view, spec).map(({ id }) => id)
}

test('a second replica is a risk if it would lack data that the first one writes', () => {
  const cluster = new HomeCluster()
  cluster.deploy('db')
  assert.deepEqual(risksOf(cluster, { replicas: 2 }), ['data:data:db'])

  const harmless: StatefulOptions[] = [
    { replicas: 0 },
    { replicas: 2, on: cluster.placeOf('db') },
    { replicas: 2, Labels: { 'mesh.volume.cache': '/data' } },
    { replicas: 2, Labels: { 'mesh.volume.shared': '/data' } },
    { replicas: 2, mounts: [volumeMount('data', { ReadOnly: true })] },
    { replicas: 2, mounts: [volumeMount('other')] },
    { replicas: 2, mounts: [volumeMount('data-{{.Task.Slot}}')] },
  ]
  for (const options of harmless) assert.deepEqual(risksOf(cluster, options), [])

  cluster.scale('db', 2)
  assert.deepEqual(risksOf(cluster, { replicas: 3 }), [])
})

test('a second replica is a risk for a kept folder too', () => {
  const cluster = new HomeCluster()
  const mounts = [{ Type: 'bind', Source: '/srv/db', Target: '/data' }] as const
  cluster.deploy('db', { mounts })
  assert.deepEqual(risksOf(cluster, { mounts, replicas: 2 }), ['data:/srv/db:db'])
})

test('options that the existing volume lacks are a risk, and another name is none', () => {
  const cluster = new HomeCluster()
  cluster.deploy('db', { mounts: [onDisk('/old')] })
  const optionsKey = optionsKeyOf({ Options: optionsOf('/old') })
  cluster.setRecord(cluster.placeOf('db'), 'data', { exists: true, hasData: true, optionsKey })

  for (const mount of [onDisk('/new'), withoutOptions]) {
    assert.deepEqual(risksOf(cluster, { mounts: [mount] }), ['data:data:db'])
  }
  for (const mount of [onDisk('/old'), onDisk('/new', 'other'), volumeMount('data')]) {
    assert.deepEqual(risksOf(cluster, { mounts: [mount] }), [])
  }

  // After the risk was accepted, the way back is open.
  cluster.patchSpec('db', statefulSpec({ mounts: [onDisk('/new')] }))
  assert.deepEqual(risksOf(cluster, { mounts: [onDisk('/old')] }), [])
})

const check = (mount: Mount, labels = {}): Promise<void> => {
  const found = { driver: 'local', options: optionsOf('/old'), labels }
  return requireVolumeOptions({ inspect: () => Promise.resolve(found) }, [mount])
}

test('a node refuses a mount whose volume has other options', async () => {
  await assert.rejects(check(onDisk('/new')), /volume data exists with another driver or other/)
  await assert.rejects(check(withoutOptions, Labels), /other options/)
  await check(onDisk('/old'))
  await check(volumeMount('data'), Labels)
  await check(withoutOptions)
})
