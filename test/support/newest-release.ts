// Reads a stack's newest release through the API.
import assert from 'node:assert/strict'
import type { ReleaseProgress, ReleaseRecord } from '#model/responses/releases.ts'
import { SwarmApi } from './docker/swarm-api.ts'

/** Returns the newest release of a stack, with its services and its restore point. */
export async function readNewestRelease(
  socketPath: string,
  stack: string,
): Promise<ReleaseProgress> {
  const api = new SwarmApi(socketPath)
  const [newest]: ReleaseRecord[] = JSON.parse(await api.call('GET', `/mesh/releases/${stack}`))
  assert.ok(newest, `stack ${stack} has no release`)
  return JSON.parse(
    await api.call('GET', `/mesh/releases/${stack}/progress?number=${newest.Number}`),
  )
}
