// What the API shows of the labels that act on a service's traffic.
import type { TrafficDecision } from '../traffic/state.ts'
import type { VersionFigures } from '../traffic/figures.ts'

/** The field `Traffic` of a service. It is absent unless the service has such a label or decisions. */
export interface ApiTraffic {
  /** The progress of the canary. Only while a canary is on trial. */
  readonly Canary?: ApiCanary
  /**
   * With `mesh.scale` or `mesh.sleep`: the number of replicas in the stored spec. The spec in a
   * response shows the current number.
   */
  readonly SpecReplicas?: number
  readonly IsAsleep?: true
  /** `POST /services/{id}/rebalance` was called, and tasks are still being moved. */
  readonly IsRebalancing?: true
  /** The orchestrator's latest decisions about the service's traffic, oldest first. */
  readonly Decisions: readonly TrafficDecision[]
}

/** A canary that is on trial. */
export interface ApiCanary {
  /** The number that identifies the canary, which its tasks have as `Task.Canary`. */
  readonly Version: number
  /** The number of the current step, from 1. */
  readonly Step: number
  readonly Steps: number
  /** The share of the traffic that the new version gets now, from 0 to 100. */
  readonly Percent: number
  /** When the step got its share. Absent while its tasks start. */
  readonly StartedAt?: string
  /**
   * The duration of the current step. Absent if the step waits for `POST /services/{id}/promote`.
   */
  readonly Seconds?: number
  /** Why the step waits for an operator's promotion, although it has a duration. */
  readonly Hold?: string
  /**
   * Says which of the service's traffic counts for the canary's verdict. Absent if all traffic is
   * judged by its responses.
   */
  readonly Coverage?: string
  /** The canary's progress in words, the same as `UpdateStatus.Message`. */
  readonly Message: string
}

/** `GET /services/{id}/traffic`: the state, with the leader's figures. */
export interface ApiTrafficStatus extends ApiTraffic {
  /**
   * The measured traffic of the stable version and of the canary. Absent until the leader has
   * measured it.
   */
  readonly Versions?: { readonly Stable: VersionFigures; readonly Canary: VersionFigures }
  /** The names of the nodes whose figures are missing, which holds decisions back. */
  readonly Missing: readonly string[]
  /** During a canary, one line for each field that differs from the stable spec, without secret values. */
  readonly Changes?: readonly string[]
  /** The changes that wait for its promotion, such as `the closing of port 8080/tcp`. */
  readonly Deferred?: string
}

/**
 * The response of `POST /services/{id}/preview`: the header or cookie with which a client reaches
 * the canary.
 */
export interface ApiPreview {
  /** The name of the header and of the cookie. */
  readonly Name: string
  readonly Token: string
}
