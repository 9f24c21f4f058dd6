// The mode of a service. It imports no code, so that `meshctl service ls` need not load the labels.
import type { ServiceMode } from './docker.ts'

/** A fixed number of replicas or one task on every eligible node, which a job runs to completion. */
export type ModeView =
  | { readonly kind: 'replicated'; readonly replicas: number }
  | { readonly kind: 'global' }
  | {
      readonly kind: 'replicated-job'
      readonly completions: number
      readonly maxConcurrent: number
    }
  | { readonly kind: 'global-job' }

/** Applies Swarm's default mode: replicated, with one replica. */
export function modeView(mode: ServiceMode | undefined): ModeView {
  if (mode?.Global !== undefined) return { kind: 'global' }
  if (mode?.GlobalJob !== undefined) return { kind: 'global-job' }
  if (mode?.ReplicatedJob !== undefined) {
    const { MaxConcurrent = 1, TotalCompletions: completions = MaxConcurrent } = mode.ReplicatedJob
    // A stack's `replicas: 0` sets both to 0, and `scale` then raises only the completions.
    return { kind: 'replicated-job', completions, maxConcurrent: MaxConcurrent || completions }
  }
  return { kind: 'replicated', replicas: mode?.Replicated?.Replicas ?? 1 }
}

/** Whether a service has a task on each node, and so no slots. It may be a job. */
export const isGlobal = (mode: ServiceMode | undefined): boolean =>
  modeView(mode).kind.startsWith('global')

/** Whether a service is replicated and has no replicas. A stopped service has none; a sleeping one keeps them. */
export const isScaledToZero = (mode: ModeView): boolean =>
  mode.kind === 'replicated' && mode.replicas === 0

/** Whether a service is replicated and has at least one replica. */
export const hasReplicas = (mode: ModeView): boolean =>
  mode.kind === 'replicated' && mode.replicas > 0
