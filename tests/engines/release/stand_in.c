// Replaces sojourn and sojournd in the tests of arm64 packaging, because cross-compiling them takes too long.
// It responds to the commands that the packaging scripts run. The test defines VERSION_LINE.
#include <stdio.h>
#include <string.h>
#include <unistd.h>

int main(int argc, char **argv) {
    if (argc == 3 && strcmp(argv[1], "manual") == 0) {
        return chdir(argv[2]) != 0 || fopen("sojourn.1", "w") == NULL;
    }
    puts(VERSION_LINE);
    return 0;
}
