import type { Disk } from '#mesh/base/disk.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import type { ClusterView } from '#model/observed.ts'
import { systemClock as clock } from '#platform/runtime/system-clock.ts'
import { systemRandom as random } from '#platform/runtime/system-random.ts'
import type { PushedImages } from '../containers/container-engine.ts'
import { BlobKeeper } from './blob-keeper.ts'
import { ClusterBlobs, type ClusterBlobsDeps } from './cluster-blobs.ts'
import { LoopbackRegistry } from './loopback-registry.ts'

interface StartImagesOptions extends Pick<ClusterBlobsDeps, 'streams' | 'log'> {
  readonly node: MeshNode
  readonly store: { readonly view: ClusterView }
  readonly disk: Disk
}

/** A node's part in the delivery of pushed images. Disposal ends all transfers. */
export interface RunningImages extends AsyncDisposable {
  /** The access to the cluster's blobs, which the API uses. */
  readonly blobs: ClusterBlobs
  /** Tells from where this node's engine can pull a pushed image. */
  readonly pushed: PushedImages
}

/** Starts to keep and serve blobs, and to offer them to this node's engine. */
export function startImages(
  dataDir: string,
  { store, ...options }: StartImagesOptions,
): RunningImages {
  const deps = {
    ...options,
    dataDir,
    view: () => store.view,
    clock,
    random,
    log: options.log.child('images'),
  }
  const scope = new AsyncDisposableStack()
  const blobs = new ClusterBlobs(deps)
  scope.use(new BlobKeeper(blobs, deps))
  const catalog = () => store.view.catalog
  const pushed = scope.use(
    new LoopbackRegistry({ ...deps, blobs, catalog, self: options.node.self }),
  )
  return Object.assign(scope, { blobs, pushed })
}
