// Lets an engine pull from this node's registry. From 29.10 on, an engine with any `insecure-registries`
// demands TLS on loopback too.
import { randomUUID } from 'node:crypto'
import { mkdir, rename, rm, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { isInCidr } from '#mesh/base/ipv4.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import type { PushedImageSource } from '../container-engine.ts'
import type { DockerdSettingsReader } from '../dockerd-settings.ts'
import { engineFault } from '../engine-fault.ts'
import type { DockerCalls } from './calls.ts'

/** The part of `GET /info` that lists the addresses at which the engine accepts plain HTTP. */
interface RegistryInfo {
  readonly RegistryConfig?: { readonly InsecureRegistryCIDRs?: readonly string[] | null } | null
}

/** The folder in which the engine looks for a registry's CAs before each pull, so it needs no reload. */
const certsFolder = '/etc/docker/certs.d'

function demandsTls({ RegistryConfig: config }: RegistryInfo): boolean {
  if (!config) return false
  return !config.InsecureRegistryCIDRs?.some((range) => isInCidr('127.0.0.1', range))
}

/**
 * Gives the engine the CA of the loopback registry, unless it accepts plain HTTP there. Call it before
 * each pull, because a reload can change the engine's settings.
 *
 * @throws MeshError `engine/refused` if the CA cannot be written; `engine/unreachable`.
 */
export async function trustLoopback(
  source: PushedImageSource,
  calls: DockerCalls,
  dockerd?: Pick<DockerdSettingsReader, 'root'>,
): Promise<void> {
  const info = (await calls.run(() => calls.docker.info())) as RegistryInfo
  if (!demandsTls(info)) return

  const { registry, name, pem } = source.enableTls()
  const path = join(certsFolder, registry, `${name}.crt`)
  try {
    await replaceFile(join((await dockerd?.root()) ?? '/', path), pem)
  } catch (error) {
    const reason = `the engine's \`insecure-registries\` lack 127.0.0.0/8, and ${path} cannot be written: ${describeFault(error)}`
    throw engineFault('engine/refused', reason)
  }
}

/** Writes a file atomically, because another pull may read or write it at the same time. */
async function replaceFile(path: string, text: string): Promise<void> {
  const temporary = `${path}.${randomUUID()}`
  await mkdir(dirname(path), { recursive: true })
  try {
    await writeFile(temporary, text)
    await rename(temporary, path)
  } finally {
    await rm(temporary, { force: true })
  }
}
