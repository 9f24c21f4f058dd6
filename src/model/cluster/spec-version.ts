// Which versions a client's update may name. An object's version also moves when meshd writes its
// status, addresses or keys. Such a write is no conflict, because no client submits those fields.

/** A body that knows since which version its spec has not changed. */
export interface SpecVersioned {
  /**
   * The version of the object since which the spec has not changed. If absent, only the object's
   * current version is known to have this spec.
   */
  readonly SpecVersion?: { readonly Index: number }
}

interface Versioned {
  readonly version: number
  readonly body: SpecVersioned
}

/** Whether a client that read `object` at `version` has seen its current spec. */
export const hasSeenSpec = (object: Versioned, version: number): boolean =>
  version === object.version ||
  (version < object.version && version >= (object.body.SpecVersion?.Index ?? Infinity))

/** Marks the next body of a node or of the cluster as having the same spec as `before`. */
export const withSameSpec = <Body extends SpecVersioned>(before: Versioned, next: Body): Body => ({
  ...next,
  SpecVersion: before.body.SpecVersion ?? { Index: before.version },
})

/** Marks the next body of a node or of the cluster as a change that conflicts with earlier reads. */
export function withNewSpec<Body extends SpecVersioned>(next: Body): Body {
  const { SpecVersion: _outdated, ...body } = next
  return body as Body
}
