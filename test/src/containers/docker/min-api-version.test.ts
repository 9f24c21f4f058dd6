import assert from 'node:assert/strict'
import { test } from 'node:test'
import { apiRequirements, minorOf } from '../../../../src/containers/docker/min-api-version.ts'

test('lists the settings that need a newer API, each with its version', () => {
  const Healthcheck = { Test: ['CMD', 'true'], StartInterval: 1e9 }
  const Mounts = [
    { Type: 'bind', Source: '/a', Target: '/a', BindOptions: { CreateMountpoint: true } },
    { Type: 'volume', Target: '/b', VolumeOptions: { Subpath: '', NoCopy: true } },
  ] as const
  assert.deepEqual(apiRequirements({ Healthcheck, Mounts }), [
    { field: 'Healthcheck.StartInterval', minor: 44 },
    { field: 'Mounts.CreateMountpoint', minor: 42 },
  ])
  assert.deepEqual(apiRequirements({ Healthcheck: { Test: ['CMD', 'true'] } }), [])
  assert.deepEqual(['1.41', '1.9', 'two'].map(minorOf), [41, 9, 0])
})
