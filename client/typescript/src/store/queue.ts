/** Runs a request's operations one at a time, because each builds on the state that the previous one left. */
export class OperationQueue {
  #last: Promise<unknown> | undefined;
  #length = 0;

  get isEmpty(): boolean {
    return this.#length === 0;
  }

  /** The caller reports a failure. Later operations still run. */
  add<Result>(operation: () => Promise<Result>): Promise<Result> {
    const result = this.#last && this.#length > 0 ? this.#last.then(operation) : operation();
    const finish = (): void => {
      this.#length -= 1;
    };
    this.#length += 1;
    this.#last = result.then(finish, finish);
    return result;
  }
}
