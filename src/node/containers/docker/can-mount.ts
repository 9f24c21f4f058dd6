import { randomUUID } from 'node:crypto'
import { httpStatusOf, type DockerCalls } from './calls.ts'

/**
 * Whether the engine sees a path. It requests a container of an image that does not exist. The engine
 * validates mounts first, so the status shows whether it found the path, and nothing is created.
 *
 * @throws As `DockerCalls.run`.
 */
export async function canMount(calls: DockerCalls, path: string): Promise<boolean> {
  const HostConfig = { Mounts: [{ Type: 'bind' as const, Source: path, Target: '/check' }] }
  const options = { Image: `meshd/mount-check:${randomUUID()}`, HostConfig }
  try {
    await calls.find((abortSignal) => calls.docker.createContainer({ ...options, abortSignal }))
    return true
  } catch (error) {
    if (httpStatusOf(error) === 400) return false
    throw error
  }
}
