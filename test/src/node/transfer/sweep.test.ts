import assert from 'node:assert/strict'
import { mkdir, mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { sweepVolume } from '#node/transfer/sweep.ts'
import type { TransferContext } from '#node/transfer/transfer-context.ts'
import { writeState } from '#node/transfer/transfer-files.ts'
import { volumePaths } from '#node/volumes/volume-files.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { HomeCluster } from '../../manager/homes/home-cluster.ts'

test('a sweep that finds the partial copy of a running transfer must be repeated', async () => {
  const cluster = new HomeCluster()
  cluster.deploy('db', { on: 'a' })
  const self = idOf('b')
  const { id: volumeId, body } = cluster.volume
  cluster.setVolume({
    ...body,
    Transfer: {
      Id: 't',
      Source: { Kind: 'node' },
      To: self,
      Cause: 'move',
      Phase: 'copying',
      StartedAt: '',
    },
  })

  await using root = await mkdtempDisposable(join(tmpdir(), 'mesh-sweep-'))
  const paths = volumePaths(root.path, 'data')
  await mkdir(paths.incoming, { recursive: true })
  await writeState(paths, {
    transferId: 't',
    firstId: 't',
    volumeId,
    node: self,
    index: 1,
    epoch: 2,
    step: 'copying',
  })

  const context = { self, view: () => cluster.view } as TransferContext
  assert.equal(await sweepVolume(context, 'data', paths, new AbortController().signal), false)
})
