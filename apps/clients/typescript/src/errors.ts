/** Any error of a call or a lock. A command fails with `NoEffect` or with `OutcomeUnknown`. */
export class PaxosError extends Error {
  override name = this.constructor.name;
}

/** The call has changed nothing, and never will. */
export class NoEffect extends PaxosError {}

/** The service or the node has refused the call. A repeat gets the same answer. */
export class Rejected extends NoEffect {
  constructor(
    message: string,
    /** The HTTP status. */
    readonly status: number,
    /** Distinguishes errors with one status, such as `dropped`. */
    readonly code?: string,
    /** With the code `refused`: the JSON of the error that the method has returned. */
    readonly detail?: unknown,
  ) {
    super(message);
  }
}

/** No node could serve the call in time. A new call is safe. */
export class Unavailable extends NoEffect {
  constructor(
    message: string,
    /** It is `too_new` if the version that the cluster runs does not have the call yet. */
    readonly code?: string,
  ) {
    super(message);
  }
}

/** Two nodes have died with the query. Each repeat may end two more, so read their logs. */
export class Suspected extends NoEffect {}

/** The command may have run, or may still run. Repeat it only with its `key`. */
export class OutcomeUnknown extends PaxosError {
  constructor(
    message: string,
    /** The idempotency key of the command. */
    readonly key: string,
  ) {
    super(`the outcome is unknown, so repeat only with the key ${key}: ${message}`);
  }
}

/** Another client still holds the lock at the end of the wait. */
export class LockBusy extends NoEffect {}

/** The lock was not renewed in time, or it was released. */
export class LockLost extends PaxosError {}
