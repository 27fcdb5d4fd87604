version: v2
breaking:
  use:
    - FILE
  except:
    # The released protos had neither option. `java_package` equals the default, so generated Java code is unchanged.
    - FILE_SAME_GO_PACKAGE
    - FILE_SAME_JAVA_PACKAGE
lint:
  use:
    - BASIC
