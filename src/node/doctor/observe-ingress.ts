import { readFile } from 'node:fs/promises'
import type { IngressPrivileges } from '#model/diagnosis/observations.ts'
import type { IngressError } from '#model/responses/extensions.ts'
import { permittedCapabilities } from '#platform/kernel/sandbox/credentials.ts'
import { hasSeccompFilter } from '#platform/kernel/syscalls.ts'
import type { DiagnosticSources, ObservedParts } from './node-parts.ts'

/**
 * Reads the privileges of the ingress from the kernel. For Landlock, which `/proc` does not show,
 * it relies on the launcher's report. Null if no ingress runs.
 */
export async function observeIngress(parts: DiagnosticSources): Promise<IngressPrivileges | null> {
  const ingress = parts.ingressProcess()
  if (ingress === null) return null
  const { pid, isMeantConfined, confinement } = ingress
  const status = await readFile(`/proc/${pid}/status`, 'latin1').catch(() => '')
  const uid = /^Uid:\s+\d+\s+(\d+)/m.exec(status)?.[1]
  if (uid === undefined) return null
  const hasFilter = hasSeccompFilter(status) && confinement?.hasFilter === true
  return {
    isMeantConfined,
    uid: Number(uid),
    capabilityCount: permittedCapabilities(status).toString(2).replaceAll('0', '').length,
    hasNoNewPrivs: /^NoNewPrivs:\s+1$/m.test(status),
    hasFilter,
    hasLandlock: (confinement?.landlock ?? 0) > 0,
    hasRestrictedRings: hasFilter && confinement?.rings !== undefined,
    error: confinement?.error ?? null,
    ...(confinement?.remedy && { remedy: confinement.remedy }),
  }
}

/** Returns the edge's own errors of the last minute: a middleware's 500, and a current target's 502 or 504. */
export function observeGatewayErrors({ errors, routes, clock }: ObservedParts): IngressError[] {
  const targets = new Set(routes()?.edgeUpstreams?.map((it) => `${it.serviceName}:${it.port}`))
  return (errors?.() ?? [])
    .filter((it) => it.Status === '500' || (/50[24]/.test(it.Status) && targets.has(it.Target)))
    .filter(({ Code, LastAtMs }) => Code !== 'from-task' && clock.nowMs() - LastAtMs < 60_000)
}
