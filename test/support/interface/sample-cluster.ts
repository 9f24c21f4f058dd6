// The API of a fake cluster with one object of each kind, so that every listing has a row.
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { ApiDeps } from '#api/server/deps.ts'
import { MeshClient } from '#clients/api-client/mesh-client.ts'
import { emptyCallRecord } from '#model/calls/call-record.ts'
import { addressObject } from '#model/cluster/floating-address.ts'
import { namespaceLabel } from '#model/docker.ts'
import { emptyTapReport } from '#wire/tap.ts'
import { snapshotOf, startCluster } from '#test/src/api/recovery/backed-up-cluster.ts'
import { selfSigned } from '../acme/key-pairs.ts'
import { meshctl } from '../fakes/fake-io.ts'
import { pushTestImage, testImage } from '../images/test-image.ts'
import { succeeded } from '../meshctl.ts'
import { sampleTapLine } from './tap-line.ts'

const call = {
  network: 'proxy',
  from: 'web',
  isFromContainer: false,
  to: 'db',
  protocol: 'tcp',
  port: 80,
  isRefused: false,
  tries: 0,
  lastAtMs: Date.now(),
} as const

const observations: Partial<ApiDeps> = {
  readCalls: async () => ({ ...emptyCallRecord(Date.now()), calls: [call] }),
  pollTap: async () => ({ ...emptyTapReport(), lines: [sampleTapLine] }),
  ingressPorts: () => [
    {
      port: 8080,
      protocol: 'tcp',
      mode: 'http',
      serviceId: 's1',
      serviceName: 'web',
      tasks: 1,
      addresses: [{ host: '10.0.0.1', state: 'bound' }],
      clientAddress: 'header',
      errors: [],
    },
  ],
}

/** Starts the cluster. `attempt` runs a command line of meshctl. */
export async function startSampleCluster() {
  await using scope = new AsyncDisposableStack()
  const { path } = scope.use(mkdtempDisposableSync(join(tmpdir(), 'sample-')))
  const cluster = scope.use(await startCluster(new Map(), ['n1'], observations))
  const { api } = cluster
  const attempt = (line: string) =>
    meshctl(api.socketPath, line.split(' '), { input: 'data', env: { HOME: path } })

  const { cert, key } = selfSigned(['a.test'])
  Object.assign(api.mesh, { identity: { certificatePem: cert } })
  writeFileSync(join(path, 'a.pem'), key + cert)
  const create = `service create -d --no-resolve-image --network proxy -l ${namespaceLabel}=shop`
  for (const line of [
    'edge enable',
    'network create proxy',
    `${create} --name web -l mesh.route=a.test:80 app`,
    `${create} --name db --mount source=data,target=/data app`,
    'secret create password -',
    'config create settings -',
    `cert add ${path}/a.pem`,
    'notify add https://example.com/hook',
    `user add ci --role reader -o ${path}/ci`,
    `context create prod unix://${api.socketPath}`,
  ]) {
    await succeeded(attempt(line))
  }

  api.mesh.apply([
    { kind: 'create', object: addressObject({ Address: '10.0.0.50', Constraints: [] }) },
  ])
  cluster.addTarget('offsite')
  cluster.addVolume('data')
  cluster.addBackups('offsite', 'data', [snapshotOf('1', 1)])
  using client = new MeshClient({ kind: 'unix', path: api.socketPath })
  await pushTestImage(client, 'app', testImage(['base']))

  const owned = scope.move()
  return { api, attempt, [Symbol.asyncDispose]: () => owned.disposeAsync() }
}
