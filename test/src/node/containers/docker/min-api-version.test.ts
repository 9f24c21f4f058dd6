import assert from 'node:assert/strict'
import { test } from 'node:test'
import { apiRequirements, minorOf, mountSettings } from '#node/containers/docker/min-api-version.ts'

test('lists the settings that need a newer API, each with its version', () => {
  const Healthcheck = { Test: ['CMD', 'true'], StartInterval: 1e9 }
  const Mounts = [
    { Type: 'bind', Source: '/a', Target: '/a', BindOptions: { CreateMountpoint: true } },
    { Type: 'volume', Target: '/b', VolumeOptions: { Subpath: '', NoCopy: true } },
    { Type: 'bind', Source: '/c:d', Target: '/c', BindOptions: { CreateMountpoint: true } },
    { Type: 'volume', Target: '/d', VolumeOptions: { Subpath: 'x' } },
    { Type: 'tmpfs', Target: '/e', TmpfsOptions: { Options: [['exec']] } },
    { Type: 'tmpfs', Target: '/f', TmpfsOptions: { Options: [['suid']] } },
  ] as const
  assert.deepEqual(apiRequirements({ Healthcheck, Mounts }), [
    { field: 'Mounts.CreateMountpoint', minor: 42 },
    { field: 'Mounts.Subpath', minor: 45 },
    { field: 'Mounts.Options', minor: 46 },
  ])
  assert.deepEqual(apiRequirements({ Healthcheck: { Test: ['CMD', 'true'] } }), [])
  assert.deepEqual(['1.41', '1.9', 'two'].map(minorOf), [41, 9, 0])
})

test('emulates mount options only on an engine that lacks them', () => {
  const BindOptions = { CreateMountpoint: true, Propagation: 'rslave' }
  const bind = { Type: 'bind', Source: '/a', Target: '/b', ReadOnly: true, BindOptions } as const
  const TmpfsOptions = { SizeBytes: 4096, Mode: 0o1770, Options: [['exec']] }
  const tmpfs = { Type: 'tmpfs', Target: '/t', TmpfsOptions } as const
  const Tmpfs = { '/t': 'exec,size=4096,mode=1770' }
  assert.deepEqual(
    [41, 45, 46].map((minor) => mountSettings([bind, tmpfs], minor)),
    [
      { Mounts: [], Binds: ['/a:/b:ro,rslave'], Tmpfs },
      { Mounts: [bind], Tmpfs },
      { Mounts: [bind, tmpfs] },
    ],
  )
})
