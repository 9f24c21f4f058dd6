// The stack `s` in a fake cluster, for tests that make its releases with meshctl.
import assert from 'node:assert/strict'
import type { Caller } from '#api/server/deps.ts'
import { putRelease, releasesOf } from '#model/releases/release.ts'
import { dataById, dataByName, type DataKind } from '#model/secrets/data-object.ts'
import { referencesOf } from '#model/secrets/data-reference.ts'
import { serviceByName, servicesInStack } from '#model/service.ts'
import { startApi, type ApiServer } from './api-server.ts'
import { meshctl, type FakeIoOptions } from './fakes/fake-io.ts'
import { succeeded } from './meshctl.ts'

/** The services of a file. Each is given by its keys, or only by its image. */
type WrittenServices = Readonly<Record<string, string | object>>

/** What a deploy has beside its services. */
interface DeployOptions extends FakeIoOptions {
  /** The content of the secret `key`. */
  readonly key?: string
  /** The content of the config `conf`. */
  readonly conf?: string
  readonly flags?: string
}

function fileOf(written: WrittenServices, conf: string): string {
  const services = Object.entries(written).map(([name, keys]) => [
    name,
    typeof keys === 'string' ? { image: keys } : keys,
  ])
  return JSON.stringify({
    services: Object.fromEntries(services),
    secrets: { key: { environment: 'KEY' } },
    configs: { conf: { content: conf } },
  })
}

/** Starts the cluster. A release with the image `bad:1` fails. */
export async function startReleasedStack(caller: Caller = { kind: 'local' }) {
  const api = await startApi({}, { caller })
  const { mesh } = api
  mesh.failingImages.add('bad:1')

  const run = (line: string, options: FakeIoOptions = {}) =>
    meshctl(api.socketPath, line.split(' '), { hasVirtualTime: true, ...options })
  const tryDeploy = (written: WrittenServices, options: DeployOptions = {}) => {
    const { key = 'one', conf = 'one', flags = '-d', env } = options
    const input = fileOf(written, conf)
    return run(`stack deploy ${flags} -c - s`, { ...options, input, env: { KEY: key, ...env } })
  }
  const service = (name: string) => serviceByName(mesh.view().catalog, name) ?? assert.fail(name)

  return Object.assign(api, {
    run,
    tryDeploy,
    service,
    ok: async (line: string, options?: FakeIoOptions) =>
      (await succeeded(run(line, options), line)).out,
    deploy: (written: WrittenServices, options?: DeployOptions) =>
      succeeded(tryDeploy(written, options)),
    /** The images of the services that serve. */
    images: (): string =>
      servicesInStack(mesh.view().catalog, 's')
        .flatMap(({ body, template }) => (body.Inactive === undefined ? template.image : []))
        .sort()
        .join(' '),
    /** The numbers and states of the releases, the newest first. */
    states: (): string[] =>
      releasesOf(mesh.view().catalog, 's').map(({ Number, State }) => `${Number} ${State}`),
    /** The contents of the secrets or configs in a service's spec. */
    contentOf: (name: string, kind: DataKind): string =>
      referencesOf(service(name).body.Spec.TaskTemplate.ContainerSpec)
        .filter((it) => it.kind === kind)
        .map(({ id }) => atob(dataById(mesh.view().catalog, kind, id)?.body.Spec.Data ?? ''))
        .join(),
    /** The content that a new service gets for the secret `key`. */
    currentKey: (): string =>
      atob(dataByName(mesh.view().catalog, 'secret', 's_key')?.body.Spec.Data ?? ''),
  })
}

/** Stores the newest release of the stack `s` as one that has paused at a service. */
export function pauseNewestRelease(mesh: ApiServer['mesh'], name: string, Obstacle: string): void {
  const { catalog } = mesh.view()
  const release = releasesOf(catalog, 's')[0] ?? assert.fail('there is no release')
  const Services = release.Services.map((it) =>
    it.Name === name ? { ...it, Outcome: 'paused' as const, Obstacle } : it,
  )
  const Cause = { Code: 'update', Reason: `${name} has failed`, Service: name } as const
  mesh.apply([putRelease(catalog, { ...release, State: 'paused', Cause, Services })])
}
