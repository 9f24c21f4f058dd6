// The errors of requests that would go past a stack's releases.
import type { Service } from '#model/docker.ts'
import { conflict, type ApiError } from './api-error.ts'

/** Returns the 409 for a request that would start an inactive service. */
export const inactiveError = ({ Spec, Inactive }: Service): ApiError =>
  conflict(
    `service ${Spec.Name} is no part of what its stack runs now`,
    Inactive,
    'deploy the stack with that service in its files',
  )

/** 409: meshctl 1.4 would deploy or roll back a stack service by service, beside its releases. */
export const outdatedClient = (): ApiError =>
  conflict(
    'this meshctl is too old to deploy or roll back a stack',
    'since meshd 1.5, the cluster carries out a release',
    'update meshctl',
  )
