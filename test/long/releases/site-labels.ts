// The two ways to route a site, and what a broken release must look like with either.
import assert from 'node:assert/strict'
import { releasedHost, type ReleasedSite } from '#test/e2e/stacks/released-site.ts'

/** By name, the `deploy.labels` for a site on port 8080. */
export const siteLabels: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  'mesh.route': { 'mesh.route': `${releasedHost}:8080` },
  "Traefik's labels and compress": {
    'traefik.enable': 'true',
    'traefik.http.routers.site.rule': `Host(\`${releasedHost}\`)`,
    'traefik.http.routers.site.tls': 'true',
    'traefik.http.routers.site.middlewares': 'small',
    'traefik.http.middlewares.small.compress': 'true',
    'traefik.http.services.site.loadbalancer.server.port': '8080',
  },
}

/** Deploys a file whose new task answers `status`, and checks that only the version `working` serves visitors. */
export async function assertRefused(
  site: ReleasedSite,
  file: string,
  { status, working }: { readonly status: number; readonly working: string },
): Promise<string> {
  const { code, err, output, answers, visits } = await site.release(file)
  const failures = visits.filter(({ answer }) => answer !== working)
  // The body and the duration tell a broken release's error from that of an overloaded old version.
  const firstFailures = `${failures.length} failed: ${JSON.stringify(failures.slice(0, 3))}`
  assert.deepEqual([code, answers], [7, [working]], `${output}\n${firstFailures}`)
  // With Traefik's labels the old task has stopped, so its visitors wait.
  const limit = file.includes('traefik.enable') ? 20 : 60
  // Without the task's output, which is so long that a failed assertion would cut off the verdict.
  const verdict = err.replaceAll(/^ {2}\| .*\n/gm, '')
  assert.match(verdict, new RegExp(`refused for ${limit} s .*mesh\\.update\\.deadline`))
  assert.match(verdict, new RegExp(`got status ${status}, but 200 from the old version`))

  const seconds = ((visits.at(-1)?.atMs ?? 0) - (visits[0]?.atMs ?? 0)) / 1000
  return `rolled back after ${Math.round(seconds)} s and ${visits.length} requests`
}
